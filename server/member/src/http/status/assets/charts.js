// The charts of the last hour. Their legends show the newest sample, or the one under the pointer.

import { byId, bytes, count, milliseconds } from "./elements.js";
import { Plot } from "./plot.js";

const HOUR_MS = 3_600_000;
// Title, format, and the label of each field of a sample.
const CHARTS = [
  ["Requests per second", count, { reads: "reads", writes: "writes", failures: "failed", revisions: "cluster revisions" }],
  ["Write latency", milliseconds, { write_p50_ms: "p50", write_p99_ms: "p99" }],
  ["Read latency", milliseconds, { read_p50_ms: "p50", read_p99_ms: "p99" }],
  ["Client traffic per second", bytes, { received_bytes: "received", sent_bytes: "sent" }],
  ["Log sync latency", milliseconds, { sync_p50_ms: "p50", sync_p99_ms: "p99" }],
  ["Database size", bytes, { db_bytes: "total", db_in_use_bytes: "in use", directory_bytes: "directory" }],
];
// These often coincide with another line.
const DASHED = ["revisions", "db_in_use_bytes"];

let samples = [];
let plots = [];

export const newestSampleTime = () => samples.at(-1)?.time_ms ?? 0;

/** Adds samples, which replace any that are not older. */
export function addSamples(added) {
  if (added.length) {
    const isKept = ({ time_ms }) => time_ms < added[0].time_ms && time_ms > added.at(-1).time_ms - HOUR_MS;
    samples = [...samples.filter(isKept), ...added];
  }
  if (!plots.length) plots = CHARTS.map(createPlot);
  for (const plot of plots) plot.show(samples);
}

function createPlot([title, format, fields]) {
  const series = Object.entries(fields).map(([field, label]) => ({ field, label, isDashed: DASHED.includes(field) }));
  return new Plot(byId("plots"), title, format, series, (pointer) => plots.forEach((plot) => plot.point(pointer)));
}
