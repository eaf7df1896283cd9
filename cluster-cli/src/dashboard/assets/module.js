// The module page: latency, calls, live pages, deliveries, placement, supervision and events.

import { openMoveDialog } from "./move.js";
import { bar, byName, count, events, statColumns, h, hosts, legend, link, problems, quiet, rate, seconds, state, table, time } from "./view.js";

// Maximum number of rows in the placement table, so that it doesn't push the sections below it too far down.
const MAX_NODES = 10;

const lines = (items) => items.map((item) => h("div", {}, item));
const codes = (rates) => lines(Object.entries(rates).map(([code, calls]) => `${code} ${rate(calls)}/s`));

function callTable(title, side, rows) {
  const columns = [
    ["Method", (it) => it.method],
    [title, (it) => link(it[side])],
    ...statColumns((it) => it.measured),
    ["Errors", (it) => codes(it.errors), "bad"],
    ["Rejected", (it) => codes(it.rejections), "quiet"],
    ["Slow trace", (it) => h("code", {}, it.trace ?? "–")],
  ];
  return table(columns, rows);
}

function placement({ module, rules, nodes }, matches) {
  const canMove = (it) => it.eligible && module.hosts.some((host) => host.node !== it.node);
  const button = (it) => h("button", { onclick: () => openMoveDialog(module.name, it.node) }, `Move to ${it.node}…`);
  const columns = [
    ["Node", (it) => it.node],
    ["Host", (it) => (it.host ? state("serving", "yes") : "no")],
    ["Reason", (it) => it.reason],
    ["Action", (it) => canMove(it) && button(it), "number"],
  ];
// Nodes that match the filter sort first, so that any node can be found even if the module has many hosts.
  const rows = nodes.filter((it) => it.host || matches(it.node));
  rows.sort((a, b) => matches(b.node) - matches(a.node) || b.host - a.host || byName(a.node, b.node));
  return [quiet(`Rules: ${rules.join("; ")}`), table(columns, rows, { max: MAX_NODES })];
}

function supervision(all) {
  const task = (it) => [it.name, " ", state(it.state), it.restarts > 0 && `, ${count(it.restarts, "restart")}: ${it.last_error}`];
  // The lowercased title of each of these columns is also the name of its field.
  const counts = ["Restarts", "Panics", "Queued", "Rejected", "Shed"];
  const columns = [
    ["Node", (it) => it.node],
    ["State", (it) => state(it.state)],
    ...counts.map((title) => [title, (it) => it[title.toLowerCase()], "number"]),
    ["Budget", (it) => lines(it.budget)],
    ["Tasks", (it) => lines(it.tasks.map(task))],
    ["Recent incidents", (it) => lines(it.history.slice(-3).map((incident) => [time(incident.at_ms), " ", incident.text]))],
  ];
  return table(columns, all.map(([node, module]) => ({ node, ...module })));
}

function deliveries(all) {
  const rows = all.flatMap(([node, module]) => module.backlogs.map((it) => ({ node, ...it })));
  const columns = [
    ["Kind", (it) => it.kind],
    ["Target", (it) => (it.kind === "call" ? link(it.target) : it.target || "–")],
    ["Node", (it) => it.node],
    ["Pending", (it) => rate(it.waiting), "number"],
    ["Dead letters", (it) => (it.dead_letters > 0 ? state("failed", it.dead_letters) : 0), "number"],
    ["Lag", (it) => seconds(it.lag_ms == null ? null : it.lag_ms / 1000), "number"],
    ["Last error", (it) => it.error, "bad"],
  ];
  return rows.length > 0 && table(columns, rows);
}

function livePages(routes) {
  const rows = Object.entries(routes).map(([route, it]) => ({ route, ...it }));
  const columns = [
    ["Route", (it) => it.route],
    ["Open pages", (it) => it.open_pages, "number"],
    ["Renders/s", (it) => rate(it.renders), "number"],
    ["Failures/s", (it) => (it.failures > 0 ? state("failed", rate(it.failures)) : 0), "number"],
  ];
  return rows.length > 0 && table(columns, rows);
}

export function modulePage(data, matches) {
  const { name, kind, epoch, active_move: move, ...module } = data.module;
  const calls = (side) => data.calls.filter((it) => it[side] === name && matches(it.method));
  const spent = data.explanation?.length > 0 && [...data.explanation, [bar(data.profile, data.profile.mean_seconds, 260), legend()]];
  return [
    h("h1", {}, `${name} on ${hosts(module.hosts)}`),
    quiet(state(module.state), move && ` to ${move.to} (${move.phase})`, `; ${kind}, state: ${module.class}`, module.shows_epoch && `, epoch ${epoch}`),
    problems(module.problems),
    quiet(module.loss ?? ""),
    h("section", { class: "card" }, (spent || ["No latency data."]).map((text) => h("p", {}, text))),
    Object.entries({
      "Incoming calls": callTable("From", "from", calls("to")),
      "Outgoing calls": callTable("To", "to", calls("from")),
      "Live pages": livePages(data.live_routes ?? {}),
      "Job backlogs": deliveries(data.supervised ?? []),
      Placement: placement(data, matches),
      Supervision: supervision(data.supervised ?? []),
      Events: events(data.events),
    }).map(([title, content]) => content && h("section", {}, h("h2", {}, title), content)),
  ];
}
