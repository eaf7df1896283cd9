import { createConnectTransport } from "@connectrpc/connect-web";
import { run, settings } from "./cases.js";

window.cases = async (baseUrl) => {
  for (const setting of settings) await run(createConnectTransport({ baseUrl, ...setting }), false);
};
