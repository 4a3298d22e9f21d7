// The charts of the last hour. Their legends show the newest sample, or the one under the pointer.

import { byId, bytes, clock, count, element, milliseconds } from "./elements.js";

const HOUR_MS = 3_600_000;
const HEIGHT = 140;
const COLORS = ["--accent", "--second", "--bad", "--good"];
// Title, format, and the label of each field of a sample.
const CHARTS = [
  ["Requests per second", count, { reads: "reads", writes: "writes", failures: "failed", revisions: "cluster revisions" }],
  ["Write latency", milliseconds, { write_p50_ms: "p50", write_p99_ms: "p99" }],
  ["Read latency", milliseconds, { read_p50_ms: "p50", read_p99_ms: "p99" }],
  ["Client traffic per second", bytes, { received_bytes: "received", sent_bytes: "sent" }],
  ["Log sync latency", milliseconds, { sync_p50_ms: "p50", sync_p99_ms: "p99" }],
  ["Database size", bytes, { db_bytes: "total", db_in_use_bytes: "in use" }],
];
// These often coincide with another line.
const DASHED = ["revisions", "db_in_use_bytes"];
const POWERS_OF_TWO = Array.from({ length: 51 }, (_, power) => 2 ** power);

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
  const times = samples.map((sample) => sample.time_ms / 1000);
  CHARTS.forEach(([, , fields], n) => {
    plots[n].setData([times, ...Object.keys(fields).map((field) => samples.map((sample) => sample[field]))]);
  });
}

const color = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(name);

function createPlot([title, format, fields]) {
  const [holder, time] = [element("div"), element("span", "note")];
  byId("plots").append(element("div", "card", element("h3", "", title, " ", time), holder));
  const axis = { stroke: color("--dim"), font: "11px system-ui, sans-serif", grid: { stroke: color("--line"), width: 1 }, ticks: { show: false } };
  const series = Object.entries(fields).map(([field, label], n) => ({
    label,
    stroke: color(COLORS[n]),
    width: 1.5,
    dash: DASHED.includes(field) ? [5, 5] : [],
    // A latency between two idle intervals has no line, so it needs a point.
    points: { show: false, size: 4, filter: (plot, index) => isolated(plot.data[index]) },
    value(plot, value, index, pointed) {
      const shown = pointed == null ? plot.data[index]?.at(-1) : value;
      return shown == null ? "–" : format(shown);
    },
  }));
  const options = {
    width: holder.clientWidth,
    height: HEIGHT,
    series: [{}, ...series],
    cursor: { y: false, drag: { x: false }, sync: { key: "time" } },
    hooks: { setCursor: [({ cursor, data }) => time.replaceChildren(cursor.idx == null ? "" : `at ${clock(data[0][cursor.idx] * 1000)}`)] },
    scales: {
      x: { range: (plot, min, max) => (max == null ? [null, null] : [Math.min(plot.data[0][0], plot.data[0].at(-1) - 60), plot.data[0].at(-1)]) },
      y: { range: (plot, min, max) => [0, max > 0 ? max * 1.1 : 4] },
    },
    axes: [
      { ...axis, size: 24, space: 70, values: (plot, ticks) => ticks.map((tick) => clock(tick * 1000).slice(0, ticks[1] - ticks[0] < 60 ? 8 : 5)) },
      { ...axis, size: 58, space: 26, values: (plot, ticks) => ticks.map(format) },
    ],
  };
  if (format === bytes) options.axes[1].incrs = POWERS_OF_TWO;
  const plot = new uPlot(options, [[], ...series.map(() => [])], holder);
  new ResizeObserver(() => holder.clientWidth && plot.setSize({ width: holder.clientWidth, height: HEIGHT })).observe(holder);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    plot.redraw(false);
    const [, ...markers] = holder.querySelectorAll(".u-marker");
    markers.forEach((marker, n) => (marker.style.borderColor = color(COLORS[n])()));
  });
  return plot;
}

/** The positions of the values whose neighbors are both missing. */
const isolated = (values) => values.flatMap((value, n) => (value != null && values[n - 1] == null && values[n + 1] == null ? [n] : []));
