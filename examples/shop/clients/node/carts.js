// Adds items to the same carts through each of the given nodes, using the standard gRPC client.
// The cluster routes each call to the right shard, so the client needs no sharding logic.
//
//   npm install && node carts.js 127.0.0.1:7000 [ADDRESS...]

const assert = require("node:assert/strict");
const path = require("node:path");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const { loadSync } = require("@grpc/proto-loader");

const USERS = 50;
const includeDirs = ["../../proto", "../../../../proto/proto"].map((dir) => path.join(__dirname, dir));
const { Cart } = grpc.loadPackageDefinition(loadSync("shop/v1/cart.proto", { includeDirs })).shop.v1;

async function main(addresses) {
  let added = 0;
  for (const address of addresses) {
    for (const compression of ["identity", "gzip"]) {
      const options = { "grpc.default_compression_algorithm": grpc.compressionAlgorithms[compression] };
      const client = new Cart(address, grpc.credentials.createInsecure(), options);
      const add = (userId) => promisify(client.Add).call(client, { userId, productId: "mug", quantity: 1 });
      const carts = await Promise.all(Array.from({ length: USERS }, (_, user) => add(`${process.pid}-${user}`)));
      added += 1;
      // The quantity keeps growing, which shows that every node routed the call to the same cart.
      carts.forEach((cart) => assert.equal(cart.lines[0].quantity, added));
      await assert.rejects(add(""), { code: grpc.status.INVALID_ARGUMENT, details: /user_id/ });
      client.close();
    }
  }
  console.log(`${USERS} carts have ${added} mugs each`);
}

main(process.argv.length > 2 ? process.argv.slice(2) : ["127.0.0.1:7000"]);
