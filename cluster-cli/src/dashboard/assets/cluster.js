// The cluster page: current problems, the slowest module, module placement and node load.

import { MAX_ROWS, bar, byName, count, statColumns, h, hosts, legend, link, problems, quiet, state, table, time, whole } from "./view.js";

// Maximum number of per-node columns. Larger clusters get a single "Hosts" column instead.
const MAX_NODE_COLUMNS = 8;

function hostColumns(nodes) {
  if (nodes.length > MAX_NODE_COLUMNS) return [["Hosts", (module) => hosts(module.hosts)]];
  const text = (host) => (host.state !== "serving" ? host.state : host.shards ? count(host.shards, "shard") : "●");
  const cell = (module, node) => module.hosts.filter((it) => it.node === node.name).map((it) => state(it.state, text(it)));
  return nodes.map((node) => [node.name, (module) => cell(module, node)]);
}

function slowest({ slowest, modules }) {
  const module = modules.find((it) => it.name === slowest?.name);
  const title = module ? ["Slowest module by self time: ", link(module.name), ` on ${hosts(module.hosts)}`] : "No latency data";
  return h("section", { class: "card", id: "slowest" }, h("h2", {}, title), slowest?.explanation.map((text) => h("p", {}, text)));
}

function node({ name, state: word, is_leader, cordoned, version, modules, cpu, sockets }) {
  const load = cpu != null && [h("meter", { value: cpu, high: 0.7, "aria-label": "CPU" }), ` ${Math.round(cpu * 100)} % CPU`];
  const title = [h("strong", {}, name), " ", state(word), cordoned && [" ", state("cordoned")]];
  return h("div", { class: "card" }, title, quiet(`${is_leader ? "leader, " : ""}${count(modules, "module")}, version ${version}`), load, sockets != null && quiet(count(sockets, "open socket")));
}

function jobs(all) {
  const columns = [
    ["Job", (it) => it.task.name],
    ["Module", (it) => link(it.module)],
    ["Node", (it) => it.node],
    ["Last run", (it) => (it.task.last_run_ms ? time(it.task.last_run_ms) : "–")],
    ["Next run", (it) => time(it.task.next_run_ms)],
    ["Last error", (it) => it.task.last_error, "bad"],
  ];
  const rows = all.toSorted((a, b) => a.task.next_run_ms - b.task.next_run_ms);
  return h("section", { id: "jobs", hidden: all.length ? null : "" }, h("h2", {}, "Cron jobs"), table(columns, rows));
}

export function clusterPage(data, matches) {
  const modules = data.modules.filter((it) => matches(it.name) || it.hosts.some((host) => matches(host.node)));
// Long tables are truncated, so sort modules with problems first, followed by the slowest ones.
  const own = (module) => (modules.length > MAX_ROWS ? (module.profile?.own ?? 0) : 0);
  modules.sort((a, b) => !a.problems.length - !b.problems.length || own(b) - own(a));
  const shown = new Set(modules.flatMap((it) => it.hosts.map((host) => host.node)));
  const nodes = data.nodes.filter((it) => matches(it.name) || shown.has(it.name));
  nodes.sort((a, b) => (a.state === "ready") - (b.state === "ready") || byName(a.name, b.name));
  const longest = Math.max(...modules.map((it) => it.profile?.mean_seconds ?? 0));
  const columns = [
    ["Module", (it) => link(it.name)],
    ["State", (it) => state(it.state)],
    ...hostColumns(data.nodes),
    ["Running jobs", (it) => whole.format(it.running), "number"],
    ...statColumns((it) => it.profile),
    ["Latency breakdown", (it) => bar(it.profile, longest, 150)],
  ];
  return [
    h("h1", {}, `${count(data.modules.length, "module")} on ${count(data.nodes.length, "node")}`),
    problems(data.problems),
    slowest(data),
    table(columns, modules, { none: "No modules match the filter." }),
    quiet("Time spent in:", legend(), ". Values marked ~ are estimated by sampling direct calls. Streaming calls are not timed."),
    h("h2", {}, "Nodes"),
    h("div", { class: "nodes" }, nodes.map(node)),
    jobs(data.jobs.filter((it) => matches(it.module) || matches(it.task.name))),
    h("section", { hidden: data.notes.length ? null : "" }, h("h2", {}, "Recent history"), data.notes.map((text) => quiet(text))),
  ];
}
