// Renders the page selected by the URL fragment, and refreshes it while it is visible.

import { fetchJson, followEvents, logIn } from "./api.js";
import { clusterPage } from "./cluster.js";
import { graphPage } from "./graph.js";
import { modulePage } from "./module.js";
import { events, h, patch } from "./view.js";

const eventsPage = (all, matches) => [h("h1", {}, "Events"), events(all.filter((it) => matches(Object.values(it).join(" "))))];
const PAGES = { cluster: clusterPage, graph: graphPage, module: modulePage, events: eventsPage };
// Refresh interval in milliseconds.
const REFRESH_INTERVAL = 1000;
const MAX_EVENTS = 5000;

const [main, filter, pause, error] = ["main", "#filter", "#pause", "#error"].map((name) => document.querySelector(name));
let controller = new AbortController();

function show(page, data) {
  filter.oninput = () => patch(main, page(data, (text) => text.toLowerCase().includes(filter.value.trim().toLowerCase())));
  filter.oninput();
  error.hidden = true;
  const { application, seen_by, window } = data.head ?? {};
  const span = window ? `over the last ${Math.round(window)} s` : "since node startup";
  document.querySelector("#window").textContent = data.head ? `Metrics ${span}, via ${seen_by}` : "";
  if (data.head) document.querySelector("#application").textContent = document.title = `Outpost: ${application}`;
}

async function load(signal) {
  logIn();
  const path = /^#(graph|events|module\/[\w-]+)$/.exec(location.hash)?.[1] ?? "cluster";
  for (const tab of document.querySelectorAll("nav a")) tab.ariaCurrent = tab.hash === `#${path}`;
  const render = (data) => signal.aborted || show(PAGES[path.split("/")[0]], data);
  if (path !== "events") return render(await fetchJson(path));
  let all = [];
  await followEvents(signal, (more) => render((all = [...all, ...more].slice(-MAX_EVENTS))));
}

// Cancels the previous refresh loop and starts one for the current page.
async function watch() {
  controller.abort();
  const { signal } = (controller = new AbortController());
  while (!signal.aborted && !document.hidden && pause.ariaPressed !== "true") {
    const period = new Promise((resolve) => setTimeout(resolve, REFRESH_INTERVAL));
    await load(signal).catch(({ message }) => {
      if (!signal.aborted) Object.assign(error, { hidden: false, textContent: `Failed to refresh: ${message}` });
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
