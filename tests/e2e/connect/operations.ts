// Calls each operation of the OpenAPI document with the types that openapi-typescript has made of it.

import createClient from "openapi-fetch";
import type { paths } from "./library";

declare const NODE_URL: string;
const client = createClient<paths>({ baseUrl: NODE_URL });

const book = { name: "a", int64: "-1", color: "RED" as const, byName: { a: "RED" as const } };
const ask = { text: "a" };
const shelf = { shelvesId: "1", booksId: "2" };
const image = { bodySerializer: (body: unknown) => body as string, headers: { "content-type": "text/plain" } };

type Verbs<Item> = { [Verb in Exclude<keyof Item, "parameters">]-?: undefined extends Item[Verb] ? never : Verb };
type Operation = { [Path in keyof paths]: `${Verbs<paths[Path]>[keyof Verbs<paths[Path]>] & string} ${Path}` }[keyof paths];

// The compiler refuses this table if it lacks an operation.
const calls: Record<Operation, [Promise<{ data?: unknown; error?: unknown }>, unknown]> = {
  "post /kinds.v1.Kinds/Unary": [client.POST("/kinds.v1.Kinds/Unary", { body: ask }), ask],
  "post /kinds.v1.Relay/Unary": [client.POST("/kinds.v1.Relay/Unary", { body: ask }), ask],
  "post /library.v1.Library/Get": [client.POST("/library.v1.Library/Get", { body: book }), book],
  "post /library.v1.Library/Publish": [client.POST("/library.v1.Library/Publish", { body: book }), book],
  "post /library.v1.Library/Tags": [client.POST("/library.v1.Library/Tags", { body: book }), book],
  "post /library.v1.Library/Update": [client.POST("/library.v1.Library/Update", { body: book }), book],
  "post /library.v1.Library/Upload": [client.POST("/library.v1.Library/Upload", { body: { name: "a" } }), { name: "a" }],
  "get /v1/books/tags": [client.GET("/v1/books/tags", { params: { query: { tags: ["a", "b c"] } } }), ["a", "b c"]],
  "get /v1/books/{int64}": [
    client.GET("/v1/books/{int64}", { params: { path: { int64: "7" }, query: { "sequel.inPrint": true, color: "RED" } } }),
    { sequel: { inPrint: true }, int64: "7", color: "RED" },
  ],
  "get /v1/shelves/{shelvesId}/books/{booksId}": [
    client.GET("/v1/shelves/{shelvesId}/books/{booksId}", { params: { path: shelf } }),
    { name: "shelves/1/books/2" },
  ],
  "patch /v1/shelves/{shelvesId}/books/{booksId}": [
    client.PATCH("/v1/shelves/{shelvesId}/books/{booksId}", { params: { path: shelf }, body: { int32: 1 } }),
    { sequel: { name: "shelves/1/books/2", int32: 1 }, mask: "int32" },
  ],
  "post /v1/books/{name}:publish": [
    client.POST("/v1/books/{name}:publish", { params: { path: { name: "a" } }, body: book }),
    book,
  ],
  "put /v1/sequels/{sequel_name}": [
    client.PUT("/v1/sequels/{sequel_name}", { params: { path: { sequel_name: "a" } }, body: {} }),
    { sequel: { name: "a" } },
  ],
  "put /v1/scans/{name}": [
    client.PUT("/v1/scans/{name}", { params: { path: { name: "a" } }, body: "bytes", parseAs: "text", ...image }),
    "bytes",
  ],
};

for (const [operation, [call, expected]] of Object.entries(calls)) {
  const { data, error } = await call;
  if (JSON.stringify(data) !== JSON.stringify(expected)) {
    throw new Error(`${operation}: ${JSON.stringify(data ?? error)}`);
  }
}
