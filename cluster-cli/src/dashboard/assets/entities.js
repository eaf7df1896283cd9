// The read-only entity browser. The query is part of the URL fragment, so the browser's Back button also pages back.

import { fetchJson } from "./api.js";
import { count, h, link, quiet, rate, state, table, time } from "./view.js";

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

function bytes(size) {
  const power = Math.min(Math.floor(Math.log2(size || 1) / 10), UNITS.length - 1);
  return `${power ? rate(size / 1024 ** power) : size} ${UNITS[power]}`;
}

const address = (path, parameters) => `#${path}?${new URLSearchParams(parameters)}`;
const choice = (href, text, isCurrent) => h("a", { href, "aria-current": String(isCurrent) }, text);
const data = (text) => h("code", { class: "data" }, text);
const section = (title, ...content) => h("section", {}, h("h2", {}, title), content);

function refusal({ problem, is_denied }) {
  const denied = "You don't have permission to read these entities. Restart the dashboard as an operator who has the admin scope for this module.";
  return h("div", { class: "card bad", role: "status" }, is_denied && h("p", {}, denied), h("p", { class: "lines" }, problem));
}

// Adds up the size of an index or collection in `item.size`. This reads all of it, so it only runs on request.
async function measure(item, id, { module, signal, redraw }) {
  const size = (item.size = { count: 0, bytes: 0, resume: "" });
  redraw();
  try {
    do {
      const part = await fetchJson(`measure/${module}?${new URLSearchParams({ name: item.name, id, resume: size.resume })}`);
      Object.assign(size, { count: size.count + part.count, bytes: size.bytes + part.bytes, resume: part.resume, isDone: !part.resume });
      redraw();
    } while (size.resume && !signal.aborted);
  } catch ({ message }) {
    size.problem = message;
    redraw();
  }
}

function sizeColumn(noun, id, view) {
  function cell(item) {
    const { size } = item;
    if (!size) return h("button", { onclick: () => measure(item, id, view) }, "Measure");
    if (size.problem) return h("span", { class: "bad lines" }, size.problem);
    return `${size.isDone ? "" : "at least "}${count(size.count, noun)}, ${bytes(size.bytes)}`;
  }
  return ["Size", cell, "number"];
}

const field = (label, name, value) => h("label", {}, label, h("input", { name, value: value ?? "", autocomplete: "off" }));

// Renders a query form. Submitting it navigates to the first page, keeping the parameters in `fixed`.
function form(path, query, fixed, fields) {
  const hidden = Object.entries(fixed).map(([name, value]) => h("input", { type: "hidden", name, value }));
  const descending = h("input", { type: "checkbox", name: "descending", checked: query.get("descending") ? "" : null });
  const submit = h("button", { class: "primary" }, "Search");
  return h("form", { "data-path": path }, fields, h("label", { class: "check" }, descending, "Descending"), submit, hidden);
}

const rangeFields = (query) => [field("From", "from", query.get("from")), field("Before", "before", query.get("before"))];

function indexFields(index, query) {
  const values = query.getAll("equals");
  const label = (type, at) => (index.components.length > 1 ? `Component ${at + 1} (${type})` : `Value (${type})`);
  return [
    index.components.map((type, at) => field(label(type, at), "equals", values[at])),
    rangeFields(query),
    index.components.includes("string") && field("Starts with", "starts_with", query.get("starts_with")),
  ];
}

function results(page, columns, matches, { path, query }) {
  if (page.problem) return refusal(page);
  const rest = [...query].filter(([name]) => name !== "page");
  const shown = page.items.filter((it) => matches([it.key, it.value, it.position, it.preview].join(" ")));
  return [
    table(columns, shown, { none: page.items.length ? "Nothing on this page matches the filter." : "No results." }),
    h(
      "p",
      { class: "pages" },
      query.get("page") && h("a", { href: address(path, rest) }, "First page"),
      page.next && h("a", { href: address(path, [...rest, ["page", page.next]]) }, "Next page"),
    ),
  ];
}

function modulesPage({ modules }, matches) {
  const columns = [
    ["Module", (it) => h("a", { href: `#entities/${it.name}` }, it.name)],
    ["State", (it) => state(it.state)],
    ["Shards", (it) => it.shards, "number"],
  ];
  return [h("h1", {}, "Entities"), table(columns, modules.filter((it) => matches(it.name)), { none: "No durable modules found." })];
}

export function entitiesPage(listed, matches, view) {
  const { module, path, query } = view;
  if (!module) return modulesPage(listed, matches);
  const title = h("h1", {}, "Entities of ", link(module));
  if (listed.problem) return [title, refusal(listed)];
  const name = query.get("index") ?? "";
  const index = name ? listed.indexes.find((it) => it.name === name) : null;
  const indexColumns = [
    ["Index", (it) => choice(address(path, { index: it.name }), it.name || "(keys)", it.name === name)],
    ["Values", (it) => it.definition],
    ["State", (it) => (it.is_ready ? state("ready") : state("building", `not ready: ${it.reason}`))],
    sizeColumn("item", "", view),
  ];
  const columns = [
    ["Key", (it) => h("a", { href: address(`entity/${module}`, { id: it.id }) }, data(it.key))],
    ...(index ? [["Indexed value", (it) => data(it.value)]] : []),
    ["State", (it) => data(it.preview)],
    ["Version", (it) => it.version, "number"],
    ["Size", (it) => bytes(it.size), "number"],
  ];
  const fields = index ? indexFields(index, query) : field("Key prefix", "prefix", query.get("prefix"));
  return [
    title,
    section("Indexes", table(indexColumns, listed.indexes)),
    section(
      name ? `Entities by ${name}` : "Entities by key",
      form(path, query, { index: name }, fields),
      quiet(index && "Fill in components from left to right. The other fields apply to the first component that is left blank."),
      results(listed.page, columns, matches, view),
    ),
  ];
}

function collections(entity, matches, view) {
  const { path, query } = view;
  const id = query.get("id");
  const collectionColumns = [
    ["Collection", (it) => choice(address(path, { id, collection: it.name }), it.name, it.name === entity.collection)],
    ["Highest position", (it) => data(it.last_position)],
    sizeColumn("row", id, view),
  ];
  const columns = [
    ["Position", (it) => data(it.position)],
    ["Value", (it) => (it.full ? h("details", {}, h("summary", {}, data(it.preview)), h("pre", {}, it.full)) : data(it.preview))],
    ["Version", (it) => it.version, "number"],
    ["Size", (it) => bytes(it.size), "number"],
  ];
  return [
    section("Collections", table(collectionColumns, entity.collections)),
    section(
      `Rows of ${entity.collection}`,
      form(path, query, { id, collection: entity.collection }, rangeFields(query)),
      results(entity.page, columns, matches, view),
    ),
  ];
}

export function entityPage(entity, matches, view) {
  const module = h("a", { href: `#entities/${view.module}` }, view.module);
  if (entity.problem) return [h("h1", {}, "Entity in ", module), refusal(entity)];
  return [
    h("h1", { class: "data" }, h("bdi", {}, entity.key), " in ", module),
    quiet(`Version ${entity.version}, ${bytes(entity.size)}, ${count(entity.reminders, "reminder")}, updated `, time(entity.changed_ms)),
    section("State", h("pre", { class: "card", tabindex: 0 }, entity.state)),
    entity.page && collections(entity, matches, view),
  ];
}
