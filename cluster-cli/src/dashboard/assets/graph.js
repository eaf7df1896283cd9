// The page of the call graph. Callers stand left of their callees (K. Sugiyama, S. Tagawa and M. Toda, 1981).

import { calls, figures, h, hosts, href, link, quiet, rate, seconds, svg, table } from "./view.js";

// The most edges in the picture.
const EDGES = 60;
const [WIDTH, HEIGHT, COLUMN, LANE, GAP] = [150, 44, 340, 18, 14];

const load = (edge) => edge.measured?.calls_per_second ?? 0;

// Returns the column of each name: the length of the longest chain of its callers. A circle ends where it closes.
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

// Places a box for each name, and a lane for an edge in each column that it crosses. A way is the places of one edge.
function layOut(edges) {
  const boxes = new Map([...columnsOf(edges)].map(([name, column]) => [name, { name, column, before: [] }]));
  const places = [...boxes.values()];
  const ways = edges.map((edge) => {
    const [way, last] = [[boxes.get(edge.from)], boxes.get(edge.to)];
    while (way.at(-1).column + 1 < last.column) way.push({ column: way.at(-1).column + 1, before: [way.at(-1)] });
    places.push(...way.slice(1));
    last.before.push(way.at(-1));
    return [...way, last];
  });
  const pull = (place) => place.before.reduce((sum, it) => sum + (it.y ?? 0), 0) / (place.before.length || 1);
  let height = 0;
  for (const column of Object.values(Object.groupBy(places, (place) => place.column))) {
    for (const place of column) place.height = place.name ? Math.max(HEIGHT, LANE * place.before.length) : 0;
    const total = column.reduce((sum, place) => sum + place.height + GAP, 0);
    let top = -total / 2;
    for (const place of column.sort((a, b) => pull(a) - pull(b))) {
      Object.assign(place, { x: place.column * COLUMN, y: top + (place.height + GAP) / 2 });
      top += place.height + GAP;
    }
    height = Math.max(height, total);
  }
  for (const box of boxes.values()) box.before.sort((a, b) => a.y - b.y);
  return { boxes, ways, height: height + GAP, width: Math.max(...places.map((place) => place.x)) + WIDTH + GAP };
}

function arrow(edge, way) {
  const [measured, last] = [edge.measured, way.at(-1)];
  const y = last.y + LANE * (last.before.indexOf(way.at(-2)) - (last.before.length - 1) / 2);
  const curves = way.slice(1).map((to, index) => {
    const [from, end] = [way[index], to === last ? y : to.y];
    return `H${from.x + WIDTH} C${from.x + WIDTH + 40} ${from.y} ${to.x - 150} ${end} ${to.x - 110} ${end}`;
  });
  const d = `M${way[0].x + WIDTH} ${way[0].y} ${curves.join(" ")} H${last.x - 6}`;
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

function picture(edges, where) {
  const { boxes, ways, width, height } = layOut(edges);
  const frame = { class: "graph", width, height, viewBox: `${-GAP / 2} ${-height / 2} ${width} ${height}` };
  const arrows = edges.map((edge, index) => arrow(edge, ways[index]));
  const named = [...boxes.values()].map((it) => box(it, where[it.name]));
  return svg("svg", frame, svg("g", {}, arrows), svg("g", {}, named));
}

export function graphPage({ graph, hosts: where }, matches) {
  const edges = graph.edges.filter((edge) => matches(edge.from) || matches(edge.to));
  const busiest = new Set(edges.toSorted((a, b) => load(b) - load(a)).slice(0, EDGES));
  const drawn = edges.filter((edge) => busiest.has(edge) && edge.from !== edge.to);
  const key = { local: "━━ within a node", remote: "╍╍ between nodes, at least in part", idle: "┈┈ declared, and idle" };
  return [
    h("h1", {}, "Call graph"),
    quiet(
      Object.entries(key).map(([kind, text]) => h("span", { class: kind }, `${text}\u2003`)),
      "Labels: calls a second and mean time, red with errors.",
      edges.length > EDGES && ` The busiest ${EDGES} of ${rate(edges.length)} edges; the filter finds the others.`,
      graph.cycles.slice(0, 3).map((cycle) => h("span", { class: "warn" }, ` Circle: ${cycle.join(" → ")}.`)),
    ),
    h("div", { class: "scroll" }, drawn.length > 0 && picture(drawn, where)),
    table([["From", (it) => link(it.from)], ["To", (it) => link(it.to)], ...figures((it) => it.measured)], edges, { none: "No edges." }),
  ];
}
