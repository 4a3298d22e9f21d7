// Formats numbers, and builds elements and tables. Strings become text nodes: nothing here or elsewhere parses markup.

export const byId = (id) => document.getElementById(id);

export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children.flat().filter((child) => child != null));
  return node;
}

const digits = (value) => value.toLocaleString("en-US", { maximumFractionDigits: value < 1 ? 2 : value < 100 ? 1 : 0 });

export const count = digits;
export const milliseconds = (ms) => (ms < 1000 ? `${digits(ms)} ms` : `${digits(ms / 1000)} s`);
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const dateAndClock = (ms) => new Date(ms).toLocaleString("sv-SE");

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; value >= 1024 && unit < units.length - 1; unit++) value /= 1024;
  return `${digits(unit ? value : Math.round(value))} ${units[unit]}`;
}

/** A length of time, rounded down to a unit of which it has at least two. */
export function duration(seconds) {
  const [size, unit] = [[86_400, "days"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${digits(Math.floor(Math.max(seconds, 0) / size))} ${unit}`;
}

/** A value, with its error if it is an estimate. In a narrow table, the error wraps as a whole. */
export const estimate = (format, value, error) =>
  [format(value), error > 0 ? element("span", "note wraps", ` ±${format(error).replace(" ", "\u00a0")}`) : null];

/** "used of limit" with a bar. Without a limit, only what is used. */
export const usage = (format, used, limit, soft) =>
  limit == null ? format(used) : [`${format(used)} of ${format(limit)}`, meter(used, limit, soft)];

/** A bar that turns amber above `soft`, and red near the limit. */
export function meter(used, limit, soft = 0.8 * limit) {
  const bar = element("span");
  bar.style.width = `${Math.min(100, (100 * used) / Math.max(limit, 1))}%`;
  const level = used >= 0.95 * limit ? "bad" : used > soft ? "warn" : "";
  return element("span", `meter ${level}`, bar);
}

/**
 * Replaces the content of element `id` with a table. A column is [heading, class, function from a row to the cell's content].
 * On a phone, a table that `stacks` shows each row as a block. A table in which text is selected stays as it is, so that a key can be copied.
 */
export function table(id, rows, columns, { empty = "None.", note, stacks = columns.length > 4 } = {}) {
  const target = byId(id);
  const selection = getSelection();
  if (!selection.isCollapsed && target.contains(selection.anchorNode)) return;
  if (!rows.length) return target.replaceChildren(element("p", "note", empty));

  const cell = (row, [heading, className, content]) => {
    const node = element("td", className, content(row));
    node.dataset.label = heading;
    return node;
  };
  const head = element("thead", "", element("tr", "", columns.map(([heading, className]) => element("th", className, heading))));
  const body = element("tbody", "", rows.map((row) => element("tr", "", columns.map((column) => cell(row, column)))));
  const focused = target.contains(document.activeElement) ? document.activeElement.textContent : null;
  target.replaceChildren(element("table", stacks ? "rows wide" : "rows", head, body));
  if (note) target.append(element("p", "note", note));
  [...target.querySelectorAll("button")].find((button) => button.textContent === focused)?.focus({ preventScroll: true });
}
