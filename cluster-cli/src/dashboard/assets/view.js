// DOM helpers and components shared between pages. Text from the cluster is never parsed as HTML.

const SVG = "http://www.w3.org/2000/svg";
// Default maximum number of rows in a table. Further rows can be reached with the filter.
export const MAX_ROWS = 100;

// Compares names in natural order, so that node-2 sorts before node-10.
export const byName = new Intl.Collator("en", { numeric: true }).compare;

const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false);

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") element.onclick = value;
    else if (value != null) element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
export const svg = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

// Updates the children of `parent` in place, reusing existing elements so that focus and selection are preserved.
export function patch(parent, children) {
  const next = present(children);
  next.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) return parent.append(child);
    if (old.nodeName !== child.nodeName) return old.replaceWith(child);
    if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
    if (!old.attributes) return;
    for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    old.onclick = child.onclick;
    patch(old, [...child.childNodes]);
  });
  while (parent.childNodes.length > next.length) parent.lastChild.remove();
}

export const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
export const rate = (value) => (value > 0 && value < 9.95 ? Math.max(value, 0.1).toFixed(1) : whole.format(value));
export const calls = (measured) => (measured.estimated ? "~" : "") + rate(measured.calls_per_second);
export const count = (number, noun) => `${whole.format(number)} ${noun}${number === 1 ? "" : "s"}`;
export const quiet = (...text) => h("p", { class: "quiet" }, text);
export const list = (items) => h("ul", {}, items.map((item) => h("li", {}, item)));
export const time = (ms) => h("time", {}, new Date(ms).toLocaleString("sv"));

export function seconds(value) {
  if (value == null) return "–";
  return value < 1e-3 ? `${rate(value * 1e6)} µs` : value < 1 ? `${rate(value * 1e3)} ms` : `${rate(value)} s`;
}

// Callers in parentheses, such as "(clients)", are not modules and have no page. Shards link to their module.
export const href = (name) => (/^\w/.test(name) ? `#module/${name.split("/")[0]}` : null);
export const link = (name) => (href(name) ? h("a", { href: href(name) }, name) : name);

export function state(word, text = word) {
  const isBad = ["dead", "failed", "unplaced", "degraded", "impaired", "unknown", "no-lease", "unready"].includes(word);
  return h("span", { class: ["serving", "ready", "running"].includes(word) ? "good" : isBad ? "bad" : "warn" }, text);
}

export function hosts(all, max = 3) {
  return all.length > max ? count(all.length, "node") : all.map((host) => host.node).join(", ") || "no node";
}

// Renders a table. Each column is a tuple of a title, a function that renders a row's cell, and an optional CSS class.
export function table(columns, rows, { none = "None.", max = MAX_ROWS } = {}) {
  const line = (row) => h("tr", {}, columns.map(([, cell, kind]) => h("td", { class: kind }, cell(row))));
  const head = h("thead", {}, h("tr", {}, columns.map(([title, , kind]) => h("th", { class: kind }, title))));
  const body = rows.length ? h("table", {}, head, h("tbody", {}, rows.slice(0, max).map(line))) : quiet(none);
  return h("div", { class: "scroll" }, body, rows.length > max && quiet(`Showing ${max} of ${rate(rows.length)} rows. Use the filter to see others.`));
}

// Returns the call statistics columns. `of` extracts the statistics from a row.
export function statColumns(of) {
  return [
    ["Calls/s", calls],
    ["Errors/s", (it) => h("span", { class: it.errors_per_second ? "bad" : "quiet" }, rate(it.errors_per_second))],
    ["Remote", (it) => `${Math.round((100 * it.remote_per_second) / it.calls_per_second)} %`],
    ["Mean", (it) => seconds(it.mean_seconds)],
    ["p99", (it) => seconds(it.p99_seconds)],
  ].map(([title, cell]) => [title, (row) => (of(row) ? cell(of(row)) : "–"), "number"]);
}

const PARTS = Object.entries({ own: "module", store: "store", callees: "other modules", network: "network" });
export const legend = () => PARTS.map(([part, text]) => [h("span", { class: part }, " ■ "), text]);

// Draws the latency breakdown as a stacked bar whose full width represents `max` seconds.
export function bar(profile, max, width) {
  if (!profile?.mean_seconds) return "";
  const label = PARTS.map(([part, text]) => `${text}: ${seconds(profile[part])}`).join(", ");
  let end = 0;
  const parts = PARTS.map(([part]) => {
    const x = end;
    end += (width * profile[part]) / max;
    return svg("rect", { class: part, x, width: end - x, height: 10 });
  });
  return svg("svg", { class: "bar", width, height: 10, role: "img" }, svg("title", {}, label), parts);
}

// The section is rendered even when empty, because `patch` matches the elements that follow it by position.
export function problems(items) {
  const shown = [...items.slice(0, 10), ...(items.length > 10 ? [`and ${items.length - 10} more (see outpost status)`] : [])];
  return h("section", { class: "card bad", hidden: items.length ? null : "" }, h("h2", {}, "Problems"), list(shown));
}

export function events(all) {
  const columns = [
    ["Time", (it) => time(it.at_ms)],
    ["Event", (it) => h("code", {}, it.kind)],
    ["Object", (it) => (it.module ? link(it.module) : it.node)],
    ["Message", (it) => it.text],
    ["Author", (it) => it.author],
  ];
  return table(columns, all.toReversed());
}
