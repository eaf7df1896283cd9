// Shows the page that the address names, and keeps it current while it is visible.

import { ask, followEvents, logIn } from "./api.js";
import { clusterPage } from "./cluster.js";
import { graphPage } from "./graph.js";
import { modulePage } from "./module.js";
import { events, h, patch } from "./view.js";

const eventsPage = (all, matches) => [h("h1", {}, "Events"), events(all.filter((it) => matches(Object.values(it).join(" "))))];
const PAGES = { cluster: clusterPage, graph: graphPage, module: modulePage, events: eventsPage };
// The time between two updates, in milliseconds.
const PERIOD = 1000;
const KEPT_EVENTS = 5000;

const [main, filter, pause, error] = ["main", "#filter", "#pause", "#error"].map((name) => document.querySelector(name));
let watching = new AbortController();

function show(page, data) {
  filter.oninput = () => patch(main, page(data, (text) => text.toLowerCase().includes(filter.value.trim().toLowerCase())));
  filter.oninput();
  error.hidden = true;
  const { application, seen_by, window } = data.head ?? {};
  const span = window ? `the last ${Math.round(window)} s` : "the time since each node started";
  document.querySelector("#window").textContent = data.head ? `Figures of ${span}, by ${seen_by}` : "";
  if (data.head) document.querySelector("#application").textContent = document.title = `Outpost: ${application}`;
}

async function load(signal) {
  logIn();
  const path = /^#(graph|events|module\/[\w-]+)$/.exec(location.hash)?.[1] ?? "cluster";
  for (const tab of document.querySelectorAll("nav a")) tab.ariaCurrent = tab.hash === `#${path}`;
  const seen = (data) => signal.aborted || show(PAGES[path.split("/")[0]], data);
  if (path !== "events") return seen(await ask(path));
  let all = [];
  await followEvents(signal, (more) => seen((all = [...all, ...more].slice(-KEPT_EVENTS))));
}

// Ends the updates of the page before, and begins those of this one.
async function watch() {
  watching.abort();
  const { signal } = (watching = new AbortController());
  while (!signal.aborted && !document.hidden && pause.ariaPressed !== "true") {
    const period = new Promise((wake) => setTimeout(wake, PERIOD));
    await load(signal).catch(({ message }) => {
      if (!signal.aborted) Object.assign(error, { hidden: false, textContent: `No current data: ${message}` });
    });
    await period;
  }
}

const KEYS = {
  c: () => location.assign("#cluster"),
  g: () => location.assign("#graph"),
  e: () => location.assign("#events"),
  p: () => pause.click(),
  "/": () => filter.select(),
};

addEventListener("keydown", (event) => {
  if (event.target === filter) return ["Enter", "Escape"].includes(event.key) && main.focus({ preventScroll: true });
  if (!KEYS[event.key] || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  event.preventDefault();
  KEYS[event.key]();
});

addEventListener("hashchange", () => {
  [filter.value, pause.ariaPressed] = ["", false];
  main.focus();
  scrollTo(0, 0);
  watch();
});

pause.onclick = () => {
  pause.ariaPressed = pause.ariaPressed !== "true";
  watch();
};

document.addEventListener("visibilitychange", watch);
watch();
