// Asks the tool that serves these pages.

async function request(path, options) {
  const headers = { authorization: `Bearer ${localStorage.getItem("key")}` };
  const response = await fetch(`api/${path}`, { headers, ...options }).catch(() => {
    throw new Error("`outpost dashboard` does not answer; start it again");
  });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

export const ask = async (path, method = "GET") => (await request(path, { method })).json();

// Takes the key out of the address, so that no bookmark or shared screen has it.
export function logIn() {
  if (!location.hash.startsWith("#key=")) return;
  localStorage.setItem("key", location.hash.slice("#key=".length));
  history.replaceState(null, "", "#cluster");
}

// Calls `seen` with the events that are kept, and then with each batch of new ones, until `signal` aborts.
export async function followEvents(signal, seen) {
  const reader = (await request("events", { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; !(chunk = await reader.read()).done; ) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    seen(lines.map((line) => JSON.parse(line)));
  }
  throw new Error("the node has stopped sending events");
}
