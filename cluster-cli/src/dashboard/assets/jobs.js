// The jobs page: a list of jobs, or a single job with its attempts.

import { fetchJson } from "./api.js";
import { h, patch, quiet, seconds, state, table, time } from "./view.js";

const STATES = ["scheduled", "blocked", "ready", "running", "dead-letter", "succeeded", "failed", "cancelled"];
const MAX_UNWRAPPED_ID = 32;
const dialog = document.querySelector("dialog");
// Outcome of the most recent action, and the signal of the page view that it belongs to.
let outcome = {};

export const jobLink = (id) => h("a", { class: id.length > MAX_UNWRAPPED_ID ? "data" : null, href: `#jobs?${new URLSearchParams({ id })}` }, id);
const errorText = (text) => h("span", { class: "data bad" }, text);

function jobState(job) {
  if (job.state === "dead-letter") return state("failed", "dead letter");
  return job.state === "succeeded" ? state("serving", job.state) : state(job.state);
}

async function perform(action, id, { signal, redraw, refresh }) {
  try {
    const { cron } = await fetchJson(`jobs/${action}?${new URLSearchParams({ id })}`, "POST");
    outcome = { signal, text: `${action === "retry" ? "Triggered" : "Cancelled"} ${cron ? "one run of" : "job"} ${id}.` };
  } catch (error) {
    outcome = { signal, text: error.message, isError: true };
  }
  redraw();
  refresh();
}

function confirmCancel(job, view) {
  const confirm = () => {
    dialog.close();
    perform("cancel", job.id, view);
  };
  patch(dialog, [
    h("h2", {}, "Cancel job"),
    h("p", { class: "data" }, job.cron ? `${job.id} will skip this run.` : `${job.id} will stop, and will not run again.`),
    h("footer", {}, h("button", { onclick: () => dialog.close() }, "Keep job"), h("button", { class: "primary", onclick: confirm }, "Cancel job")),
  ]);
  dialog.ariaLabel = "Cancel job";
  dialog.showModal();
}

function actions(job, view) {
  const button = (text, onclick) => h("button", { onclick, "aria-label": `${text} ${job.id}` }, text);
  const isWaiting = ["scheduled", "dead-letter"].includes(job.state);
  return [
    isWaiting && [button("Run now", () => perform("retry", job.id, view)), " "],
    (isWaiting || ["ready", "running"].includes(job.state)) && button("Cancel…", () => confirmCancel(job, view)),
  ];
}

function jobTable(jobs, view) {
  const columns = [
    ["ID", (it) => jobLink(it.id)],
    ["Method", (it) => it.method.slice(1) || it.cron],
    ["State", jobState],
    ["Time", (it) => time(it.due_ms)],
    ["Key", (it) => h("span", { class: "data" }, it.key || "–")],
    ["Priority", (it) => it.priority, "number"],
    ["Attempts", (it) => it.attempts.length, "number"],
    ["Error", (it) => errorText(it.error)],
    ["Actions", (it) => actions(it, view), "actions"],
  ];
  return table(columns, jobs, { none: "No matching jobs were found." });
}

function attemptTable({ attempts }) {
  const columns = [
    ["Started", (it) => time(it.started_ms)],
    ["Node", (it) => it.node],
    ["Duration", (it) => (it.ended_ms == null ? state("running") : seconds((it.ended_ms - it.started_ms) / 1000)), "number"],
    ["Error", (it) => errorText(it.error)],
  ];
  return h("section", {}, h("h2", {}, "Attempts"), table(columns, attempts, { none: "The job has not run yet." }));
}

function searchForm(query) {
  const field = (label, name) => h("label", {}, label, h("input", { name, value: query.get(name) ?? "", autocomplete: "off" }));
  const options = ["", ...STATES].map((value) => h("option", { value, selected: value === query.get("state") ? "" : null }, value || "any"));
  const select = h("label", {}, "State", h("select", { name: "state" }, options));
  return h("form", { "data-path": "jobs" }, field("ID", "id"), field("Method", "method"), select, h("button", { class: "primary" }, "Search"));
}

function results(data, matches, view) {
  if (data.problem) return h("p", { class: "bad lines" }, data.is_denied && "You don't have permission to list jobs. ", data.problem);
  return [
    jobTable(data.jobs.filter((it) => matches(it.id) || matches(it.method) || matches(it.key)), view),
    data.is_truncated && quiet(`Showing the first ${data.jobs.length} jobs. Choose a method or a state to see others.`),
    view.query.get("id") ? attemptTable(data.jobs[0]) : null,
  ];
}

export function jobsPage(data, matches, view) {
  const { text, isError } = outcome.signal === view.signal ? outcome : {};
  return [
    h("h1", {}, "Jobs"),
    searchForm(view.query),
    h("p", { role: "status", class: isError ? "bad lines" : "good" }, text),
    results(data, matches, view),
  ];
}
