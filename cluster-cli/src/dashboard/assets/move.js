// The move dialog. It shows the plan and, once the user confirms, the progress of the move.

import { fetchJson, followEvents } from "./api.js";
import { h, patch, quiet } from "./view.js";

const dialog = document.querySelector("dialog");
// Interval in milliseconds at which to check whether the move has finished.
const POLL_INTERVAL = 250;

function content({ module, node, plan, phases, since, end, error }, confirm) {
  const own = phases?.filter((event) => event.index >= since && event.module.split("/")[0] === module).slice(-12);
  return [
    h("h2", {}, `Move ${module} to ${node}`),
    h("div", {}, plan && h("p", {}, `From ${plan.from.join(", ")}. ${plan.refusal ? "" : plan.state}`)),
    h("ol", { "aria-live": "polite" }, own?.map((event) => h("li", {}, h("code", {}, event.kind), ` ${event.text}`))),
    h("p", { role: "status", class: error ? "bad lines" : "good" }, error ?? end),
    quiet(phases && !end && !error && "Closing this dialog does not cancel the move."),
    h(
      "footer",
      {},
      h("button", { onclick: () => dialog.close() }, phases ? "Close" : "Cancel"),
      plan && !error && !phases && h("button", { class: "primary", onclick: confirm }, "Move"),
    ),
  ];
}

async function executeMove(move, show, signal) {
  const { module, node, plan } = move;
  show({ phases: [] });
  dialog.querySelector("button").focus();
  // Subscribe before starting the move. Most phases last only milliseconds, and nodes report them only to clients that
  // are already subscribed.
  await new Promise((resolve, reject) => {
    followEvents(signal, (events) => resolve(show({ phases: [...move.phases, ...events] }))).catch(reject);
  });
  const { index } = await fetchJson(["move", module, node, plan.check_index ?? []].flat().join("/"), "POST");
  show({ since: index });
  while (!signal.aborted) {
    const { state, hosts } = (await fetchJson(`module/${module}`)).module;
    if (["serving", "impaired"].includes(state) && hosts.every((host) => host.node === node)) return show({ end: `${module} is now running on ${node}.` });
    const aborted = move.phases.find((it) => it.index > index && it.kind === "move-aborted" && it.module.split("/")[0] === module);
    if (aborted) throw new Error(`The move was aborted: ${aborted.text}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL));
  }
}

export function openMoveDialog(module, node) {
  const [move, closed] = [{ module, node }, new AbortController()];
  const fail = (error) => show({ error: error.message });
  const confirm = () => executeMove(move, show, closed.signal).catch(fail);
  const show = (update) => closed.signal.aborted || patch(dialog, content(Object.assign(move, update), confirm));
  show({});
  dialog.onclose = () => dialog.open || closed.abort();
  dialog.ariaLabel = "Move a module";
  dialog.showModal();
  fetchJson(`plan/${module}/${node}`).then((plan) => show({ plan, error: plan.refusal }), fail);
}
