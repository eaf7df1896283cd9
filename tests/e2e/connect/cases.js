// Test cases for the JavaScript Connect clients, shared between Node.js and the browser.
import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { Code, createClient } from "@connectrpc/connect";
import descriptors from "./descriptors.bin";

const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, descriptors));
const deed = (name) => registry.getEnum("kinds.v1.Deed").values.find((value) => value.localName === name).number;
const failure = (call) => call.then(() => Promise.reject(new Error("expected the call to fail")), (error) => error);

function same(found, expected) {
  if (String(found) !== String(expected)) throw new Error(`expected ${expected}, got ${found}`);
}

async function all(stream, texts = []) {
  for await (const response of stream) texts.push(response.text);
  return texts;
}

export async function run(transport, streamsRequests) {
  const kinds = createClient(registry.getService("kinds.v1.Kinds"), transport);
  const library = createClient(registry.getService("library.v1.Library"), transport);
  const seen = {};

  const options = { headers: { "echo-a": "1" }, onHeader: (headers) => (seen.header = headers.get("echo-a")) };
  same([(await kinds.unary({ text: "x".repeat(100_000) }, options)).text.length, seen.header], [100_000, 1]);
  same((await kinds.unary({})).text, "");
  const { number } = await kinds.unary({ deed: deed("TELL_DEADLINE") }, { timeoutMs: 20_000.7 });
  same(number > 0 && number <= 20_000, true);

  const book = await library.get({ name: "a+b &ü", int64: 2n ** 53n + 1n }, { onTrailer: (it) => (seen.trailer = it.get("shelf")) });
  same([book.name, book.int64, seen.trailer], ["a+b &ü", "9007199254740993", "top"]);

  const error = await failure(kinds.unary({ text: "lost", deed: deed("FAIL_WITH_DETAILS") }));
  same([error.code, error.findDetails(registry.getMessage("kinds.v1.Answer"))[0].text], [Code.NotFound, "lost"]);
  same((await failure(kinds.unary({ deed: deed("FAIL") }))).metadata.get("why"), "because");

  same((await all(kinds.serverStream({}))).length, 0);
  const before = [];
  const broken = await failure(all(kinds.serverStream({ text: "a", count: 2, deed: deed("FAIL") }), before));
  same([before, broken.code, broken.metadata.get("why")], ["a", "a", Code.Aborted, "because"]);

  if (streamsRequests) {
    const asks = async function* () {
      yield* [{ text: "a" }, { text: "b" }];
    };
    same([(await kinds.clientStream(asks())).text, await all(kinds.bidi(asks()))], ["ab", "a", "b"]);
  }
}

// Transport options to test, starting with the defaults.
export const settings = [{}, { useBinaryFormat: false, useHttpGet: true }, { useBinaryFormat: true, useHttpGet: true }];
