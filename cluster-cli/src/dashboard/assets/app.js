// Renders the page selected by the URL fragment, and refreshes it while it is visible.

import { fetchJson, followEvents, logIn } from "./api.js";
import { clusterPage } from "./cluster.js";
import { entitiesPage, entityPage } from "./entities.js";
import { graphPage } from "./graph.js";
import { jobsPage } from "./jobs.js";
import { modulePage } from "./module.js";
import { queuesPage } from "./queues.js";
import { events, h, patch } from "./view.js";

const eventsPage = (all, matches) => [h("h1", {}, "Events"), events(all.filter((it) => matches(Object.values(it).join(" "))))];
const PAGES = { cluster: clusterPage, graph: graphPage, module: modulePage, queues: queuesPage, jobs: jobsPage, events: eventsPage, entities: entitiesPage, entity: entityPage };
// Refresh interval in milliseconds.
const REFRESH_INTERVAL = 1000;
// A method's failed calls are read from the store, so they are refreshed less often.
const STORE_REFRESH_INTERVAL = 5000;
const MAX_EVENTS = 5000;

const [main, filter, freeze, error] = ["main", "#filter", "#freeze", "#error"].map((name) => document.querySelector(name));
let controller = new AbortController();
// Ends the wait for the next refresh, so that the effect of an action is shown immediately.
let refresh;

function show(page, data, view) {
  const matches = (text) => text.toLowerCase().includes(filter.value.trim().toLowerCase());
  const redraw = () => view.signal.aborted || filter.oninput();
  filter.oninput = () => patch(main, page(data, matches, { ...view, redraw, refresh: () => refresh() }));
  filter.oninput();
  error.hidden = true;
  const { application, seen_by, window } = data.head ?? {};
  const span = window ? `over the last ${Math.round(window)} s` : "since node startup";
  document.querySelector("#window").textContent = data.head ? `Metrics ${span}, via ${seen_by}` : "";
  if (data.head) document.querySelector("#application").textContent = document.title = `Outpost: ${application}`;
}

// Loads and renders the current page. Returns `true` if the page must not be refreshed periodically.
async function load(signal) {
  const [, path = "cluster", search] = /^#(graph|queues|jobs|events|entities|(?:module|entities|entity)\/[\w-]+)(?:\?(.*))?$/.exec(location.hash) ?? [];
  const [name, module] = path.split("/");
  const query = new URLSearchParams(search);
  const isStored = name.startsWith("entit");
  for (const tab of document.querySelectorAll("nav a")) tab.ariaCurrent = tab.hash === `#${isStored ? "entities" : path}`;
  const render = (data) => signal.aborted || show(PAGES[name], data, { path, module, query, signal });
  if (path !== "events") {
    render(await fetchJson(`${path}?${query}`));
    // Polling the entity browser would put constant load on the store, and move rows while they are being read.
    return isStored;
  }
  let all = [];
  await followEvents(signal, (more) => render((all = [...all, ...more].slice(-MAX_EVENTS))));
}

// Shows the entity browser's tab if the program has a durable module. Errors are left for the page's request to report.
async function updateTabs() {
  const found = await fetchJson("entities").catch(() => null);
  if (found) document.querySelector('nav a[href="#entities"]').hidden = found.modules.length === 0;
}

// Cancels the previous refresh loop and starts one for the current page.
async function watch() {
  controller.abort();
  const { signal } = (controller = new AbortController());
  logIn();
  if (!document.hidden) updateTabs();
  while (!signal.aborted && !document.hidden && freeze.ariaPressed !== "true") {
    const interval = /^#(queues\?|jobs)/.test(location.hash) ? STORE_REFRESH_INTERVAL : REFRESH_INTERVAL;
    const period = new Promise((resolve) => setTimeout((refresh = resolve), interval));
    const isFinal = await load(signal).catch(({ message }) => {
      if (!signal.aborted) Object.assign(error, { hidden: false, textContent: `Failed to refresh: ${message}` });
    });
    if (isFinal) return;
    await period;
  }
}

const KEYS = {
  c: () => location.assign("#cluster"),
  g: () => location.assign("#graph"),
  q: () => location.assign("#queues"),
  j: () => location.assign("#jobs"),
  e: () => location.assign("#events"),
  n: () => location.assign("#entities"),
  f: () => freeze.click(),
  "/": () => filter.select(),
};

addEventListener("keydown", (event) => {
  if (event.target === filter) return ["Enter", "Escape"].includes(event.key) && main.focus({ preventScroll: true });
  if (event.target.form) return;
  if (!KEYS[event.key] || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  event.preventDefault();
  KEYS[event.key]();
});

addEventListener("submit", (event) => {
  event.preventDefault();
  const hash = `#${event.target.dataset.path}?${new URLSearchParams(new FormData(event.target))}`;
  if (hash === location.hash) dispatchEvent(new Event("hashchange"));
  else location.assign(hash);
});

addEventListener("hashchange", () => {
  // Inputs are reused by `patch`, and would otherwise keep showing the text that was typed on the previous page.
  for (const form of document.forms) form.reset();
  [filter.value, freeze.ariaPressed] = ["", false];
  main.focus();
  scrollTo(0, 0);
  watch();
});

freeze.onclick = () => {
  freeze.ariaPressed = freeze.ariaPressed !== "true";
  watch();
};

document.addEventListener("visibilitychange", watch);
watch();
