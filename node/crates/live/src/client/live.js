// Keeps a live page up to date. htmx, which precedes this file, morphs the DOM and submits the forms.
(() => {
  const VERSION = '$VERSION';
  // The node sends a comment every five seconds.
  const SILENCE_MS = 11_000;
  // A render can take 15 seconds.
  const CONNECT_MS = 20_000;
  // Reconnecting after a deploy takes less than this, and isn't worth mentioning.
  const OFFLINE_AFTER_MS = 2000;
  // The node ends a stream after six minutes.
  const RENEW_AFTER_MS = 240_000 + Math.random() * 60_000;
  const CONTROLS = "input:not([type=hidden]), textarea, select";
  const ASSETS = "script[src], link[rel=stylesheet], head style";

  const navigation = performance.getEntriesByType("navigation")[0];
  const offlineText = document.currentScript.dataset.offline ?? "Offline. Reconnecting\u2026";
  const pageUrl = () => location.href.split("#")[0];

  // The controls that the user has edited and not submitted.
  const drafts = new Set();
  // The controls that go back to the server's values once the page shows the result of their form.
  const submitted = new Set();
  const pendingActions = new Set();
  const streams = new Set();
  let api;
  let failures = 0;
  let retryTimer;
  let offlineTimer;
  let wasLive = false;
  let isOutdated = false;
  let usedAt = 0;

  // The stream

  // Opens a stream, and closes the older ones once it has replaced them.
  async function connect(mode = "open") {
    clearTimeout(retryTimer);
    const stream = new AbortController();
    const url = pageUrl();
    const openedAt = Date.now();
    const settled = [...submitted];
    const isLatest = () => [...streams].at(-1) === stream;
    let isOpen = false;
    let silence = setTimeout(() => stream.abort(), CONNECT_MS);
    streams.add(stream);
    try {
      const options = { signal: stream.signal, redirect: "manual", cache: "no-store" };
      const response = await fetch(`${url}${url.includes("?") ? "&" : "?"}outpost-live=${mode}`, options);
      if (!response.headers.get("content-type")?.startsWith("text/event-stream")) {
        if (isLatest() && endsPage(response)) return disconnect();
      } else {
        isOpen = wasLive = true;
        isOutdated ||= response.headers.get("live-version") !== VERSION;
        closeOlderThan(stream);
        setOffline(false);
        for await (const html of events(response.body)) {
          clearTimeout(silence);
          silence = setTimeout(() => stream.abort(), SILENCE_MS);
          if (html !== undefined && url === pageUrl()) show(html, settled.splice(0));
          if (Date.now() - openedAt > 3000) failures = 0;
          if (Date.now() - openedAt > RENEW_AFTER_MS && isLatest()) connect();
          reloadIfOutdated();
        }
      }
    } catch (error) {
      // These are the errors of a lost connection.
      if (!(error instanceof TypeError) && error.name !== "AbortError") reportError(error);
      // Unlike a failed render, which ends the stream, a node that stops gives no reason to back off.
      else if (isOpen) failures = 0;
    } finally {
      clearTimeout(silence);
    }
    const wasLatest = isLatest();
    streams.delete(stream);
    stream.abort();
    if (wasLatest) retry();
  }

  // Yields the latest HTML in each chunk, or `undefined` if the chunk has none.
  async function* events(body) {
    const reader = body.getReader();
    const decoder = new TextDecoder();
    let buffer = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = (buffer + decoder.decode(chunk.value, { stream: true })).split("\n");
      buffer = lines.pop();
      const latest = lines.findLast((line) => line.startsWith("data: "));
      yield latest && JSON.parse(latest.slice("data: ".length));
      // One update per frame is enough. The events that arrive in the meantime become one chunk.
      if (latest && !document.hidden) await new Promise((resolve) => setTimeout(resolve, 16));
    }
  }

  function retry() {
    offlineTimer ??= setTimeout(() => setOffline(true), OFFLINE_AFTER_MS);
    retryTimer = setTimeout(() => connect("resume"), Math.random() * Math.min(250 * 2 ** failures, 5000));
    failures += 1;
  }

  function closeOlderThan(latest) {
    for (const stream of streams) {
      if (stream === latest) return;
      streams.delete(stream);
      stream.abort();
    }
  }

  function disconnect() {
    clearTimeout(retryTimer);
    closeOlderThan(null);
  }

  // Handles a response that isn't a stream. Returns `false` if it is worth trying again.
  function endsPage({ type, status, headers }) {
    // A proxy can respond with anything while no node is up, so only its requests to log in count.
    const isFromNode = headers.has("live-version");
    if (isFromNode && (status === 204 || status === 405)) {
      isOutdated ||= wasLive;
      reloadIfOutdated();
      return !wasLive;
    }
    const isRefusal = (isFromNode ? [400, 401, 403, 404, 410] : [401, 403]).includes(status);
    if (type !== "opaqueredirect" && !isRefusal) return false;
    // If loading the page again didn't help last time, it won't now.
    if (wasReloaded && !wasLive) return false;
    reload();
    return true;
  }

  function setOffline(isOffline) {
    clearTimeout(offlineTimer);
    offlineTimer = undefined;
    document.documentElement.dataset.live = isOffline ? "offline" : "connected";
    if (isOffline || banner.textContent === offlineText) notify(isOffline ? offlineText : "");
  }

  function notify(text) {
    banner.textContent = text;
    // A popover appears above a modal dialog.
    banner.togglePopover?.(text !== "");
  }

  // Reloading

  function storage(use) {
    try {
      return use(sessionStorage);
    } catch {
      // The user has disabled storage.
    }
  }

  const wasReloaded = storage((it) => it.getItem("outpost-reloaded")) === pageUrl();
  storage((it) => it.removeItem("outpost-reloaded"));

  function reload() {
    storage((it) => it.setItem("outpost-reloaded", pageUrl()));
    location.reload();
  }

  function reloadIfOutdated() {
    // During a rollout, the page and its stream can keep coming from different releases.
    if (!isOutdated || (wasReloaded && performance.now() < 30_000)) return;
    const isBusy = pendingActions.size > 0 || Date.now() - usedAt < 3000 || document.querySelector("dialog[open]");
    if (!isBusy && ![...drafts].some((control) => control.isConnected)) reload();
  }

  for (const type of ["keydown", "pointerdown"]) addEventListener(type, () => (usedAt = Date.now()), true);

  const assetsOf = (page) =>
    [...page.querySelectorAll(ASSETS)].map((it) => it.getAttribute("src") ?? it.getAttribute("href") ?? it.textContent);

  // Morphing

  function parse(html) {
    const page = new DOMParser().parseFromString(html, "text/html");
    addIds(document.body);
    addIds(page.body);
    return page;
  }

  function show(html, settled) {
    const page = parse(html);
    isOutdated ||= assetsOf(page).some((asset) => !loadedAssets.has(asset));
    if (page.title) document.title = page.title;
    try {
      checkNames(document);
      checkNames(page);
      morph(document.body, page.body);
    } catch (error) {
      // A field with a name such as `attributes` or `matches` hides a property of its form that the morph needs.
      // htmx 4.0.2 then throws, and leaves the rest of the page as it was.
      console.warn("Replacing the page, because it could not be morphed. Try renaming a form's fields.", error);
      replaceBody(parse(html));
    }
    for (const control of settled) {
      if (submitted.delete(control) && !drafts.has(control)) restoreDefault(control);
    }
  }

  // The morph walks the tree through the properties of `Node`, and doesn't notice if one of them leads to a field.
  function checkNames(page) {
    for (const field of page.querySelectorAll("form [name]")) {
      const name = field.getAttribute("name");
      const isLink = name in Node.prototype && /^(parent|child|first|last|next|previous)/.test(name);
      if (isLink) throw new Error(`a field is named "${name}"`);
    }
  }

  function morph(element, replacement) {
    pruneDrafts();
    const defaults = [...element.querySelectorAll(CONTROLS)].map((control) => [control, defaultOf(control)]);
    const restorers = [...drafts].map(saveDraft);
    const fragment = document.createDocumentFragment();
    fragment.append(replacement);
    // In htmx 4.0.2, `htmx.swap` would move the focus back to an `autofocus` field on every update.
    api.morph(element, fragment, false);
    htmx.process(document.body);

    for (const [control, oldDefault] of defaults) {
      if (defaultOf(control) !== oldDefault && !drafts.has(control)) restoreDefault(control);
    }
    // This comes last, because checking one radio button clears the others.
    for (const restore of restorers) restore();
    pruneDrafts();
  }

  function pruneDrafts() {
    for (const control of drafts) {
      if (!control.isConnected || valueOf(control) === defaultOf(control)) drafts.delete(control);
    }
  }

  // Returns a function that gives a control its current value again.
  function saveDraft(control) {
    if (control.options) {
      const chosen = [...control.selectedOptions].map((option) => option.value);
      return () => {
        for (const option of control.options) option.selected = chosen.includes(option.value);
      };
    }
    const property = isCheckable(control) ? "checked" : "value";
    const value = control[property];
    return () => {
      // An assignment would move the caret.
      if (control[property] !== value) control[property] = value;
    };
  }

  // Only preserves the drafts and the focus.
  function replaceBody(page) {
    const focusedId = document.activeElement.id;
    for (const control of drafts) page.getElementById(control.id)?.replaceWith(control);
    // The morph has left its scratch element behind.
    if (document.body.nextElementSibling?.matches("div[hidden]")) document.body.nextElementSibling.remove();
    document.body.replaceWith(page.body);
    htmx.process(document.body);
    document.getElementById(focusedId)?.focus();
  }

  // The morph only keeps an element for certain if it has an ID.
  function addIds(body) {
    const counts = new Map();
    for (const element of body.querySelectorAll(`:is(form, details, dialog, ${CONTROLS}):not([id])`)) {
      const scope = Element.prototype.closest.call(element, "[id]")?.getAttribute("id") ?? "live";
      const name = element.getAttribute("action") ?? element.getAttribute("name") ?? element.getAttribute("method") ?? "";
      const choice = isCheckable(element) ? `=${element.value}` : "";
      const prefix = `${scope}:${element.localName}:${encodeURIComponent(name + choice)}`;
      counts.set(prefix, (counts.get(prefix) ?? 0) + 1);
      element.setAttribute("id", `${prefix}:${counts.get(prefix)}`);
    }
  }

  const isCheckable = (control) => control.type === "checkbox" || control.type === "radio";

  function defaultOf(control) {
    if (control.options) return [...control.options].filter((it) => it.defaultSelected).map((it) => it.value).join();
    return isCheckable(control) ? control.defaultChecked : control.defaultValue;
  }

  function valueOf(control) {
    if (control.options) return [...control.selectedOptions].map((it) => it.value).join();
    return isCheckable(control) ? control.checked : control.value;
  }

  function restoreDefault(control) {
    if (valueOf(control) === defaultOf(control)) return;
    if (control.options) for (const option of control.options) option.selected = option.defaultSelected;
    else if (isCheckable(control)) control.checked = control.defaultChecked;
    else control.value = control.defaultValue;
  }

  addEventListener("input", ({ target }) => {
    if (!target.matches(CONTROLS)) return;
    if (valueOf(target) === defaultOf(target)) drafts.delete(target);
    else drafts.add(target);
  });
  addEventListener("reset", ({ target }) => {
    for (const control of target.elements) drafts.delete(control);
  });

  // The requests of htmx that don't say where their response goes

  function configure(element, { ctx }) {
    const { request, sourceEvent } = ctx;
    ctx.isLive = ["hx-swap", "hx-target"].every((name) => api.attributeValue(element, name) == null);
    if (!ctx.isLive) return true;
    request.action ||= request.method === "GET" ? location.pathname : pageUrl();
    request.headers["Live-Action"] = "true";
    ctx.isKeystroke = /^(input|key)/.test(sourceEvent.type);
    ctx.form = element === request.form || element.type === "submit" ? request.form : null;
    const controls = ctx.form?.querySelectorAll(CONTROLS) ?? (element.matches(CONTROLS) ? [element] : []);
    ctx.controls = [...controls].map((control) => [control, valueOf(control)]);
    // A double click submits once.
    const isSame = (other) => other.sourceElement === element && String(other.controls) === String(ctx.controls);
    return sourceEvent.type === "change" || ![...pendingActions].some(isSame);
  }

  function begin(_, { ctx }) {
    if (!ctx.isLive) return true;
    if (ctx.request.method !== "GET") {
      if (!ctx.isKeystroke) pendingActions.add(ctx);
      return true;
    }
    const target = new URL(ctx.request.action, document.baseURI);
    // Any other request fetches a fragment for its own element.
    ctx.isLive = "HX-Boosted" in ctx.request.headers || target.pathname === location.pathname;
    if (!ctx.isLive) return true;
    if (ctx.request.anchor) target.hash = ctx.request.anchor;
    goTo(target, ctx.isKeystroke);
    return false;
  }

  // Another query only needs another stream.
  function goTo(target, replacesEntry = false) {
    // A browser would refuse a redirect that runs a script.
    if (!["http:", "https:"].includes(target.protocol)) return;
    if (!wasLive || target.origin !== location.origin || target.pathname !== location.pathname) {
      if (target.href.split("#")[0] === pageUrl()) reload();
      else location.assign(target);
      return;
    }
    if (target.search !== location.search) history[replacesEntry ? "replaceState" : "pushState"](null, "", target);
    connect();
  }

  function end(_, { ctx }) {
    if (!pendingActions.delete(ctx)) return;
    const unchanged = ctx.controls.filter(([control, value]) => valueOf(control) === value).map(([control]) => control);
    const response = ctx.text === undefined ? null : ctx.response.raw;
    const redirect = response?.headers.get("live-location") ?? (response?.redirected ? response.url : null);
    const type = redirect ? "" : (response?.headers.get("content-type") ?? "");
    const page = type.startsWith("text/html") && ctx.form ? parse(ctx.text) : null;
    ctx.form?.removeAttribute("hx-morph-skip");
    if (!response) return fail(ctx, "The server is unreachable. Try again.", unchanged);
    if (page && showForm(ctx, page, unchanged)) return;
    // Any other HTML may be an error too, so the form keeps its text.
    if (!response.ok || page) {
      const text = type.startsWith("text/plain") ? ctx.text : (page?.body.textContent ?? "");
      return fail(ctx, text.trim().slice(0, 500) || `The request failed with status ${response.status}.`, unchanged);
    }

    setAlert(ctx.form, "");
    for (const control of unchanged) {
      drafts.delete(control);
      if (ctx.form && defaultOf(control) === "" && !control.options) restoreDefault(control);
      else submitted.add(control);
    }
    ctx.form?.closest("dialog")?.close();
    // A new stream has the cookies that the action may have set, and shows its result even if nothing has announced it.
    goTo(new URL(redirect ?? pageUrl(), response.url));
  }

  // Shows the form as the server has returned it, usually with validation errors, until it is submitted again.
  function showForm({ form, response }, page, unchanged) {
    const replacement = page.getElementById(form.getAttribute("id"));
    if (!replacement) return false;
    morph(form, replacement);
    form.setAttribute("hx-morph-skip", "");
    for (const control of unchanged) {
      if (response.raw.ok) restoreDefault(control);
      if (valueOf(control)) drafts.add(control);
      else drafts.delete(control);
    }
    return true;
  }

  function fail(ctx, problem, unchanged) {
    if (!setAlert(ctx.form, problem)) {
      notify(problem);
      setTimeout(() => banner.textContent === problem && notify(""), 6000);
    }
    // A choice that saves itself has no button with which to try again.
    if (ctx.sourceEvent.type !== "change") return;
    for (const control of unchanged.filter((it) => it.options || isCheckable(it))) {
      drafts.delete(control);
      restoreDefault(control);
    }
  }

  // Returns `false` if there is no place for the text.
  function setAlert(form, text) {
    const alert = form?.querySelector("[role=alert]");
    if (!alert) return false;
    alert.textContent = text;
    alert.toggleAttribute("hx-morph-skip", text !== "");
    return true;
  }

  htmx.config.morphIgnore.push("open");
  htmx.config.history = "reload";
  htmx.registerExtension("outpost-live", {
    init: (internal) => (api = internal),
    htmx_config_request: configure,
    htmx_before_request: begin,
    // The stream is the only source of the page's HTML, so that an older version never replaces a newer one.
    htmx_after_request: (_, { ctx }) => !ctx.isLive,
    htmx_finally_request: end,
    htmx_after_history_update: () => void connect(),
  });

  // Startup

  const banner = Object.assign(document.createElement("div"), { id: "outpost-notice", popover: "manual", role: "status" });
  const style = new CSSStyleSheet();
  style.replaceSync(`:where(#outpost-notice) {
    inset: auto 0 1rem; padding: .5rem 1rem; border: 0; border-radius: .5rem;
    background: #222; color: #fff; font: 14px system-ui, sans-serif;
  }`);
  let loadedAssets;

  function start() {
    if (navigation?.responseStatus >= 400) return;
    loadedAssets = new Set(assetsOf(document));
    document.adoptedStyleSheets.push(style);
    document.documentElement.append(banner);
    // A browser only has six HTTP/1.1 connections for all tabs of a site.
    const isPaused = () => document.hidden && !/^h[23]/.test(navigation?.nextHopProtocol);
    const resume = () => !isPaused() && streams.size === 0 && connect();
    document.addEventListener("visibilitychange", () => (isPaused() ? disconnect() : resume()));
    addEventListener("pagehide", disconnect);
    addEventListener("pageshow", (event) => event.persisted && resume());
    addEventListener("popstate", () => wasLive && connect());
    addEventListener("online", resume);
    addEventListener("offline", () => streams.forEach((stream) => stream.abort()));
    resume();
  }

  if (document.readyState === "loading") document.addEventListener("DOMContentLoaded", start);
  else start();
})();
