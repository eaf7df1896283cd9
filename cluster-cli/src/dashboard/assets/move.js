// The dialog of a move: first the plan, and after a confirmation the phases as they happen.

import { ask, followEvents } from "./api.js";
import { h, patch, quiet } from "./view.js";

const dialog = document.querySelector("dialog");
// The pause between two questions whether the move is over, in milliseconds.
const PAUSE = 250;

function content({ module, node, plan, phases, since, end, error }, confirm) {
  const own = phases?.filter((event) => event.index >= since && event.module.split("/")[0] === module).slice(-12);
  return [
    h("h2", {}, `Move ${module} to ${node}`),
    h("div", {}, plan && h("p", {}, `From ${plan.from.join(", ")}. ${plan.refusal ? "" : plan.state}`)),
    h("ol", { "aria-live": "polite" }, own?.map((event) => h("li", {}, h("code", {}, event.kind), ` ${event.text}`))),
    h("p", { role: "status", class: error ? "bad lines" : "good" }, error ?? end),
    quiet(phases && !end && !error && "The move goes on if you close this."),
    h(
      "footer",
      {},
      h("button", { onclick: () => dialog.close() }, phases ? "Close" : "Cancel"),
      plan && !error && !phases && h("button", { class: "primary", onclick: confirm }, "Move"),
    ),
  ];
}

async function carryOut(move, show, signal) {
  const { module, node, plan } = move;
  show({ phases: [] });
  dialog.querySelector("button").focus();
  // Most phases take milliseconds, and nodes tell them only to those who follow already.
  await new Promise((following, failed) => {
    followEvents(signal, (events) => following(show({ phases: [...move.phases, ...events] }))).catch(failed);
  });
  const { index } = await ask(["move", module, node, plan.check_index ?? []].flat().join("/"), "POST");
  show({ since: index });
  while (!signal.aborted) {
    const { state, hosts } = (await ask(`module/${module}`)).module;
    if (["serving", "impaired"].includes(state) && hosts.every((host) => host.node === node)) return show({ end: `${module} is served by ${node}.` });
    const aborted = move.phases.find((it) => it.index > index && it.kind === "move-aborted" && it.module.split("/")[0] === module);
    if (aborted) throw new Error(`The move was given up: ${aborted.text}`);
    await new Promise((wake) => setTimeout(wake, PAUSE));
  }
}

export function offerMove(module, node) {
  const [move, closed] = [{ module, node }, new AbortController()];
  const fail = (error) => show({ error: error.message });
  const confirm = () => carryOut(move, show, closed.signal).catch(fail);
  const show = (news) => closed.signal.aborted || patch(dialog, content(Object.assign(move, news), confirm));
  show({});
  dialog.onclose = () => dialog.open || closed.abort();
  dialog.showModal();
  ask(`plan/${module}/${node}`).then((plan) => show({ plan, error: plan.refusal }), fail);
}
