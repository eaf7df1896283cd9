import { createConnectTransport } from "@connectrpc/connect-node";
import { run, settings } from "./cases.js";

for (const httpVersion of ["1.1", "2"]) {
  for (const setting of settings) {
    await run(createConnectTransport({ baseUrl: process.argv[2], httpVersion, ...setting }), httpVersion === "2");
  }
}
