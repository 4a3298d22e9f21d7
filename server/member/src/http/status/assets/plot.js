// One line chart over time, as SVG, with a legend. It knows neither what its fields mean nor any color: page.css has those.

import { bytes, clock, element } from "./elements.js";

// Pixels: the height of the drawing, and the edges of the area within its axes.
const [HEIGHT, TOP, BOTTOM, LEFT, RIGHT_MARGIN] = [140, 8, 116, 62, 8];
const TIME_LABEL_WIDTH = 70;
const TIME_STEPS_MS = [10, 15, 30, 60, 120, 300, 600, 900, 1800].map((seconds) => seconds * 1000);
const SPAN_MIN_MS = 60_000;
const VALUE_STEPS_MAX = 4;

export class Plot {
  #format;
  #series;
  /** Ordered by `time_ms`. A field is null if nothing was measured. */
  #samples = [];
  /** The pointer's position on the time axis, from 0 to 1, or null. */
  #pointer = null;
  #time = element("span", "note");
  #cursor = shape("g");
  #drawing = shape("svg", { width: "100%", height: HEIGHT, role: "img" });
  // The scales of the last drawing.
  #right;
  #x;
  #y;

  /** Appends a card to `parent`. A series is { field, label, isDashed }. `onPoint` receives the argument for `point`. */
  constructor(parent, title, format, series, onPoint) {
    this.#format = format;
    this.#series = series.map((one, n) => ({ ...one, color: `series-${n}`, value: element("span", "value"), isShown: true }));
    const holder = element("div", "", this.#drawing);
    const legend = element("div", "legend", this.#series.map((one) => this.#legendEntry(one)));
    parent.append(element("div", "card plot", element("h3", "", title, " ", this.#time), holder, legend));
    this.#drawing.ariaLabel = title;

    const follow = ({ clientX }) => onPoint((clientX - holder.getBoundingClientRect().left - LEFT) / (this.#right - LEFT));
    holder.addEventListener("pointerdown", follow);
    holder.addEventListener("pointermove", follow);
    holder.addEventListener("pointerleave", () => onPoint(null));
    new ResizeObserver(() => this.show(this.#samples)).observe(holder);
  }

  /** Draws these samples in place of the previous ones. */
  show(samples) {
    this.#samples = samples;
    const end = samples.at(-1)?.time_ms ?? Date.now();
    const start = Math.min(samples[0]?.time_ms ?? end, end - SPAN_MIN_MS);
    const shown = this.#series.filter(({ isShown }) => isShown);
    const largest = Math.max(0, ...shown.flatMap(({ field }) => samples.map((sample) => sample[field] ?? 0)));
    const top = largest * 1.1 || VALUE_STEPS_MAX;
    this.#right = Math.max(this.#drawing.getBoundingClientRect().width - RIGHT_MARGIN, LEFT + 1);
    this.#x = (time) => LEFT + ((time - start) / (end - start)) * (this.#right - LEFT);
    this.#y = (value) => BOTTOM - (value / top) * (BOTTOM - TOP);
    this.#drawing.replaceChildren(...this.#valueAxis(top), ...this.#timeAxis(start, end), ...shown.flatMap((one) => this.#line(one)), this.#cursor);
    this.point(this.#pointer);
  }

  /** Marks the sample nearest to `pointer`, and shows its values. With null, shows those of the newest sample. */
  point(pointer) {
    this.#pointer = pointer;
    const isPointed = pointer != null && this.#samples.length > 0;
    const distance = ({ time_ms }) => Math.abs(this.#x(time_ms) - LEFT - pointer * (this.#right - LEFT));
    const sample = isPointed ? this.#samples.reduce((a, b) => (distance(b) < distance(a) ? b : a)) : this.#samples.at(-1);
    for (const { field, value } of this.#series) value.textContent = sample?.[field] == null ? "–" : this.#format(sample[field]);
    this.#time.textContent = isPointed ? `at ${clock(sample.time_ms)}` : "";
    this.#cursor.replaceChildren();
    if (!isPointed) return;
    const marked = this.#series.filter(({ field, isShown }) => isShown && sample[field] != null);
    this.#cursor.append(this.#vertical("cursor", sample.time_ms), ...marked.map((one) => this.#dot(one, sample, 3)));
  }

  /** A click hides or shows the series. */
  #legendEntry(series) {
    const button = element("button", "", element("span", `marker ${series.color}`), element("span", "note", series.label), " ", series.value);
    button.ariaPressed = series.isShown;
    button.addEventListener("click", () => {
      button.ariaPressed = series.isShown = !series.isShown;
      this.show(this.#samples);
    });
    return button;
  }

  #valueAxis(top) {
    // No step is finer than the formats: whole bytes, or two decimals.
    const least = Math.max(top / VALUE_STEPS_MAX, this.#format === bytes ? 1 : 0.01);
    const decade = 10 ** Math.floor(Math.log10(least));
    const step = this.#format === bytes ? 2 ** Math.ceil(Math.log2(least)) : decade * ([1, 2, 5].find((n) => n * decade >= least) ?? 10);
    return multiples(step, 0, top).flatMap((value) => [
      shape("path", { class: "rule", d: `M${LEFT},${this.#y(value)}H${this.#right}` }),
      shape("text", { x: LEFT - 6, y: this.#y(value) + 4, "text-anchor": "end" }, this.#format(value)),
    ]);
  }

  #timeAxis(start, end) {
    const step = TIME_STEPS_MS.find((ms) => this.#x(start + ms) - LEFT >= TIME_LABEL_WIDTH) ?? TIME_STEPS_MS.at(-1);
    return multiples(step, start, end).flatMap((time) => {
      const x = this.#x(time);
      const label = x + TIME_LABEL_WIDTH / 2 > this.#right + RIGHT_MARGIN ? "" : clock(time).slice(0, step < 60_000 ? 8 : 5);
      return [this.#vertical("rule", time), shape("text", { x, y: BOTTOM + 16, "text-anchor": "middle" }, label)];
    });
  }

  /** The line has a gap at each missing value, so a value between two gaps needs a dot. */
  #line(series) {
    const { field, color, isDashed } = series;
    const has = (n) => this.#samples[n]?.[field] != null;
    const steps = this.#samples.map((sample, n) => (has(n) ? `${has(n - 1) ? "L" : "M"}${this.#x(sample.time_ms)},${this.#y(sample[field])}` : ""));
    const isolated = this.#samples.filter((_, n) => has(n) && !has(n - 1) && !has(n + 1));
    const path = shape("path", { class: `line ${color}${isDashed ? " dashed" : ""}`, d: steps.join("") });
    return [path, ...isolated.map((sample) => this.#dot(series, sample, 2))];
  }

  #dot({ field, color }, sample, r) {
    return shape("circle", { class: color, cx: this.#x(sample.time_ms), cy: this.#y(sample[field]), r });
  }

  #vertical(className, time) {
    return shape("path", { class: className, d: `M${this.#x(time)},${TOP}V${BOTTOM}` });
  }
}

function shape(tag, attributes = {}, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

/** The multiples of `step` from `low` to `high`, both included. */
function multiples(step, low, high) {
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, n) => (first + n) * step);
}
