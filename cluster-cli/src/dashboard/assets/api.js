// Client for the API served by `outpost dashboard`.

async function request(path, options) {
  const headers = { authorization: `Bearer ${localStorage.getItem("key")}` };
  const response = await fetch(`api/${path}`, { headers, ...options }).catch(() => {
    throw new Error("`outpost dashboard` is not responding; restart it");
  });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

export const fetchJson = async (path, method = "GET") => (await request(path, { method })).json();

// Moves the key from the URL to local storage so that it doesn't leak through bookmarks or screen sharing.
export function logIn() {
  if (!location.hash.startsWith("#key=")) return;
  localStorage.setItem("key", location.hash.slice("#key=".length));
  history.replaceState(null, "", "#cluster");
}

// Calls `onEvents` with the retained events, and then with each batch of new events, until `signal` is aborted.
export async function followEvents(signal, onEvents) {
  const reader = (await request("events", { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; !(chunk = await reader.read()).done; ) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    onEvents(lines.map((line) => JSON.parse(line)));
  }
  throw new Error("the node closed the event stream");
}
