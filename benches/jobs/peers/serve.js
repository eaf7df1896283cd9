import { createServer } from "node:http";
import { json } from "node:stream/consumers";

/** Serves JSON over HTTP/1.1. The last segment of a request's path selects the handler. */
export function serve(port, handlers) {
  const server = createServer(async (request, response) => {
    // A handler that throws terminates the process, which fails the benchmark.
    const body = JSON.stringify(await handlers[request.url.split("/").pop()](await json(request)));
    response.writeHead(200, { "content-type": "application/json", "content-length": Buffer.byteLength(body) });
    response.end(body);
  });
  server.keepAliveTimeout = 0;
  server.listen({ port: Number(port), host: "127.0.0.1", backlog: 4096 });
}
