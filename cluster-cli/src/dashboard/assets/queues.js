// The queues page: pending calls by method, the failed calls to one method, and the actions that apply to them.

import { fetchJson } from "./api.js";
import { jobLink } from "./jobs.js";
import { count, h, link, patch, problems, quiet, seconds, state, table, time, whole } from "./view.js";

const dialog = document.querySelector("dialog");
// Outcome of the most recent action, and the signal of the page view that it belongs to.
let outcome = {};

const name = (method) => (method === "*" ? "all methods" : method.replace(/^\//, ""));
const button = (text, target, onclick) => h("button", { onclick, "aria-label": `${text} ${target}` }, text);

function describe(action, method, { count: changed, problems }) {
  if (action === "pause" || action === "resume") return `${action === "pause" ? "Paused" : "Resumed"} the jobs of ${name(method)}.`;
  const text = `${action === "retry" ? "Retrying" : "Cancelled"} ${count(changed, "dead letter")} for ${name(method)}.`;
  if (problems.length > 0) throw new Error(`${text} Some calls may not have been updated: ${problems.join("; ")}`);
  return text;
}

async function perform(action, selection, { signal, redraw, refresh }) {
  try {
    const response = await fetchJson(`queues/${action}?${new URLSearchParams(selection)}`, "POST");
    outcome = { signal, text: describe(action, selection.method, response) };
  } catch (error) {
    outcome = { signal, text: error.message, isError: true };
  }
  redraw();
  refresh();
}

function confirmCancel(selection, view) {
  const sender = selection.key ? ` from ${selection.key} in ${selection.module}` : "";
  const confirm = () => {
    dialog.close();
    perform("discard", selection, view);
  };
  patch(dialog, [
    h("h2", {}, "Cancel dead letters"),
    h("p", { class: "data" }, `All dead letters${sender} to ${name(selection.method)} will never run.`),
    quiet("Calls that are queued behind them will then be delivered."),
    h("footer", {}, h("button", { onclick: () => dialog.close() }, "Keep them"), h("button", { class: "primary", onclick: confirm }, "Cancel them")),
  ]);
  dialog.ariaLabel = "Cancel dead letters";
  dialog.showModal();
}

function deadLetterActions(selection, target, view) {
  return [
    button("Retry", target, () => perform("retry", selection, view)),
    " ",
    button("Cancel…", target, () => confirmCancel(selection, view)),
  ];
}

function methodTable(methods, view) {
  const address = ({ method }) => ({ href: `#queues?${new URLSearchParams({ method })}`, "aria-current": method === view.query.get("method") });
  const actions = ({ method, paused, dead_letters }) => [
    button(paused ? "Resume" : "Pause", name(method), () => perform(paused ? "resume" : "pause", { method }, view)),
    dead_letters > 0 && [" ", deadLetterActions({ method }, name(method), view)],
  ];
  const columns = [
    ["Method", (it) => h("a", address(it), name(it.method))],
    ["State", (it) => (it.paused || it.all_paused ? state("paused") : state("running", "active"))],
    ["Waiting", (it) => whole.format(it.waiting), "number"],
    ["Running", (it) => whole.format(it.running), "number"],
    ["Throttled", (it) => whole.format(it.throttled), "number"],
    ["Dead letters", (it) => (it.dead_letters > 0 ? state("failed", whole.format(it.dead_letters)) : 0), "number"],
    ["Lag", (it) => seconds(it.lag_ms == null ? null : it.lag_ms / 1000), "number"],
    ["Last error", (it) => h("span", { class: "data bad" }, it.error)],
    ["Actions", actions, "actions"],
  ];
  return table(columns, methods, { none: "No methods with events or saved calls were found." });
}

function failedCalls(failed, view) {
  if (failed.problem) return h("p", { class: "bad lines" }, failed.is_denied && "You don't have permission to list these calls. ", failed.problem);
  const method = view.query.get("method");
  const sender = (it) => it.shard.split("/")[0];
  // An empty key would select the calls from all entities.
  const actions = (it) => it.is_dead_letter && it.key && deadLetterActions({ method, module: sender(it), key: it.key }, `from ${it.key}`, view);
  const columns = [
    ["Due", (it) => time(it.due_ms)],
    ["Sender or job", (it) => (it.kind === "job" ? jobLink(it.name) : link(sender(it)))],
    ["Key", (it) => h("span", { class: "data" }, it.key || "–")],
    ["State", (it) => (it.is_dead_letter ? state("failed", "dead letter") : state("retrying"))],
    ["Attempts", (it) => it.attempts, "number"],
    ["Error", (it) => h("span", { class: "data bad" }, it.error)],
    ["Actions", actions, "actions"],
  ];
  return [
    problems(failed.problems),
    table(columns, failed.deliveries, { none: "No calls have failed." }),
    failed.total > failed.deliveries.length && quiet(`Showing the oldest ${failed.deliveries.length} of ${count(failed.total, "call")}.`),
  ];
}

export function queuesPage(data, matches, view) {
  const { text, isError } = outcome.signal === view.signal ? outcome : {};
  const methods = data.methods.filter((it) => matches(it.method));
  const pauses = methods.filter((it) => it.paused).map(({ method, paused }) => {
    return quiet(`${method === "*" ? "All jobs were" : `${name(method)} was`} paused by ${paused.author} at `, time(paused.since_ms), paused.reason && `: ${paused.reason}`);
  });
  return [
    h("h1", {}, "Queues"),
    problems(data.problems),
    methodTable(methods, view),
    h("p", { role: "status", class: isError ? "bad lines" : "good" }, text),
    h("div", {}, pauses),
    data.failed
      ? h("section", {}, h("h2", {}, `Failed calls to ${name(view.query.get("method"))}`), failedCalls(data.failed, view))
      : quiet("Select a method to see its failed calls and dead letters."),
  ];
}
