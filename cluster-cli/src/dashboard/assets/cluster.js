// The page of the cluster: what is wrong, the slowest module, modules by nodes, and the load of the nodes.

import { ROWS, bar, byName, count, figures, h, hosts, legend, link, problems, quiet, state, table } from "./view.js";

// With more nodes than this, one column names the hosts.
const COLUMNS = 8;

function hostColumns(nodes) {
  if (nodes.length > COLUMNS) return [["Hosts", (module) => hosts(module.hosts)]];
  const text = (host) => (host.state !== "serving" ? host.state : host.shards ? count(host.shards, "shard") : "●");
  const cell = (module, node) => module.hosts.filter((it) => it.node === node.name).map((it) => state(it.state, text(it)));
  return nodes.map((node) => [node.name, (module) => cell(module, node)]);
}

function slowest({ slowest, modules }) {
  const module = modules.find((it) => it.name === slowest?.name);
  const title = module ? ["Slowest by its own time: ", link(module.name), ` on ${hosts(module.hosts)}`] : "No calls to time";
  return h("section", { class: "card", id: "slowest" }, h("h2", {}, title), slowest?.explanation.map((text) => h("p", {}, text)));
}

function node({ name, state: word, role, cordoned, version, modules, cpu }) {
  const load = cpu != null && [h("meter", { value: cpu, high: 0.7, "aria-label": "CPU" }), ` ${Math.round(cpu * 100)} % CPU`];
  const title = [h("strong", {}, name), " ", state(word), cordoned && [" ", state("cordoned")]];
  return h("div", { class: "card" }, title, quiet(`${role}, ${count(modules, "module")}, version ${version}`), load);
}

export function clusterPage(data, matches) {
  const modules = data.modules.filter((it) => matches(it.name) || it.hosts.some((host) => matches(host.node)));
  // A table that is cut off must show the modules that matter.
  const own = (module) => (modules.length > ROWS ? (module.profile?.own ?? 0) : 0);
  modules.sort((a, b) => !a.problems.length - !b.problems.length || own(b) - own(a));
  const shown = new Set(modules.flatMap((it) => it.hosts.map((host) => host.node)));
  const nodes = data.nodes.filter((it) => matches(it.name) || shown.has(it.name));
  nodes.sort((a, b) => (a.state === "ready") - (b.state === "ready") || byName(a.name, b.name));
  const longest = Math.max(...modules.map((it) => it.profile?.mean_seconds ?? 0));
  const columns = [
    ["Module", (it) => link(it.name)],
    ["State", (it) => state(it.state)],
    ...hostColumns(data.nodes),
    ...figures((it) => it.profile),
    ["Where the time goes", (it) => bar(it.profile, longest, 150)],
  ];
  return [
    h("h1", {}, `${count(data.modules.length, "module")} on ${count(data.nodes.length, "node")}`),
    problems(data.problems),
    slowest(data),
    table(columns, modules, { none: "No module matches the filter." }),
    quiet("Time in:", legend(), ". Figures with ~ are estimated from a sample of direct calls. Streams have no time."),
    h("h2", {}, "Nodes"),
    h("div", { class: "nodes" }, nodes.map(node)),
    h("section", { hidden: data.notes.length ? null : "" }, h("h2", {}, "Recent history"), data.notes.map((text) => quiet(text))),
  ];
}
