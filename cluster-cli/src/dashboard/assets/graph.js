// The call graph page. It uses a layered layout with callers to the left of their callees (K. Sugiyama, S. Tagawa and
// M. Toda, 1981).

import { calls, statColumns, h, hosts, href, link, quiet, rate, seconds, svg, table } from "./view.js";

// Maximum number of edges drawn in the diagram.
const MAX_EDGES = 60;
const [WIDTH, HEIGHT, COLUMN, LANE, GAP] = [150, 44, 300, 18, 14];

const load = (edge) => edge.measured?.calls_per_second ?? 0;

// Assigns each module a column equal to the length of its longest caller chain. Edges that close a cycle are ignored.
function columnsOf(edges) {
  const columns = new Map();
  const column = (name) => {
    if (!columns.has(name)) {
      columns.set(name, -1);
      columns.set(name, Math.max(0, ...edges.filter((it) => it.to === name).map((it) => column(it.from) + 1)));
    }
    return columns.get(name);
  };
  edges.forEach((edge) => column(edge.to));
  return columns;
}

// Positions a box for each module, and reserves a lane in every column that an edge crosses. Each edge gets a route,
// which is the list of vertices (boxes and lanes) that it passes through.
function layOut(edges) {
  const boxes = new Map([...columnsOf(edges)].map(([name, column]) => [name, { name, column, before: [] }]));
  const vertices = [...boxes.values()];
  const routes = edges.map((edge) => {
    const [route, last] = [[boxes.get(edge.from)], boxes.get(edge.to)];
    while (route.at(-1).column + 1 < last.column) route.push({ column: route.at(-1).column + 1, before: [route.at(-1)] });
    vertices.push(...route.slice(1));
    last.before.push(route.at(-1));
    return [...route, last];
  });
  const barycenter = (vertex) => vertex.before.reduce((sum, it) => sum + (it.y ?? 0), 0) / (vertex.before.length || 1);
  let height = 0;
  for (const column of Object.values(Object.groupBy(vertices, (vertex) => vertex.column))) {
    for (const vertex of column) vertex.height = vertex.name ? Math.max(HEIGHT, LANE * vertex.before.length) : 0;
    const total = column.reduce((sum, vertex) => sum + vertex.height + GAP, 0);
    let top = -total / 2;
    for (const vertex of column.sort((a, b) => barycenter(a) - barycenter(b))) {
      Object.assign(vertex, { x: vertex.column * COLUMN, y: top + (vertex.height + GAP) / 2 });
      top += vertex.height + GAP;
    }
    height = Math.max(height, total);
  }
  for (const box of boxes.values()) box.before.sort((a, b) => a.y - b.y);
  return { boxes, routes, height: height + GAP, width: Math.max(...vertices.map((vertex) => vertex.x)) + WIDTH + GAP };
}

function arrow(edge, route) {
  const [measured, last] = [edge.measured, route.at(-1)];
  const y = last.y + LANE * (last.before.indexOf(route.at(-2)) - (last.before.length - 1) / 2);
  const curves = route.slice(1).map((to, index) => {
    const [from, end] = [route[index], to === last ? y : to.y];
    return `H${from.x + WIDTH} C${from.x + WIDTH + 28} ${from.y} ${to.x - 128} ${end} ${to.x - 100} ${end}`;
  });
  const d = `M${route[0].x + WIDTH} ${route[0].y} ${curves.join(" ")} H${last.x - 6}`;
  const label = { class: measured?.errors_per_second ? "label bad" : "label", x: last.x - 10, y: y - 5, "text-anchor": "end" };
  return svg(
    "g",
    { class: !measured ? "idle" : measured.remote_per_second ? "remote" : "local" },
    svg("title", {}, [`${edge.from} → ${edge.to}`, ...edge.events].join(", event ")),
    svg("path", { d, "stroke-width": 1 + Math.log10(1 + load(edge)) / 2 }),
    svg("polygon", { points: `${last.x},${y} ${last.x - 8},${y - 4} ${last.x - 8},${y + 4}` }),
    measured && svg("text", label, `${calls(measured)}/s`, measured.mean_seconds != null && `, ${seconds(measured.mean_seconds)}`),
  );
}

function box({ name, x, y, height }, where) {
  const line = (kind, text, offset) =>
    svg("text", { class: kind, x: x + 8, y: y + offset }, text.length > 17 ? `${text.slice(0, 16)}…` : text);
  return svg(
    "a",
    { href: href(name) },
    svg("title", {}, name),
    svg("rect", { x, y: y - height / 2, width: WIDTH, height, rx: 6 }),
    line("name", name, where ? -3 : 4),
    where && line("quiet", hosts(where, 2), 13),
  );
}

function diagram(edges, where) {
  const { boxes, routes, width, height } = layOut(edges);
  const frame = { class: "graph", width, height, viewBox: `${-GAP / 2} ${-height / 2} ${width} ${height}` };
  const arrows = edges.map((edge, index) => arrow(edge, routes[index]));
  const named = [...boxes.values()].map((it) => box(it, where[it.name]));
  return svg("svg", frame, svg("g", {}, arrows), svg("g", {}, named));
}

export function graphPage({ graph, hosts: where }, matches) {
  const edges = graph.edges.filter((edge) => matches(edge.from) || matches(edge.to));
  const busiest = new Set(edges.toSorted((a, b) => load(b) - load(a)).slice(0, MAX_EDGES));
  const drawn = edges.filter((edge) => busiest.has(edge) && edge.from !== edge.to);
  const key = { local: "━━ same node", remote: "╍╍ cross-node (some or all calls)", idle: "┈┈ declared but idle" };
  return [
    h("h1", {}, "Call graph"),
    quiet(
      Object.entries(key).map(([kind, text]) => h("span", { class: kind }, `${text}\u2003`)),
      "Labels show calls per second and mean latency, in red if there are errors.",
      edges.length > MAX_EDGES && ` Showing the busiest ${MAX_EDGES} of ${rate(edges.length)} edges. Use the filter to see others.`,
      graph.cycles.slice(0, 3).map((cycle) => h("span", { class: "warn" }, ` Cycle: ${cycle.join(" → ")}.`)),
    ),
    h("div", { class: "scroll" }, drawn.length > 0 && diagram(drawn, where)),
    table([["From", (it) => link(it.from)], ["To", (it) => link(it.to)], ...statColumns((it) => it.measured)], edges, { none: "No edges." }),
  ];
}
