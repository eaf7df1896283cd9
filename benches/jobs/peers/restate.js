// The saga on Restate. The order and each of the three participants are virtual objects.
//
// Usage: node restate.js PORT
import * as restate from "@restatedev/restate-sdk";
import { createServer } from "node:http2";

function participant(name) {
  return restate.object({
    name,
    handlers: {
      async apply(ctx) {
        const value = ((await ctx.get("value")) ?? 0) + 1;
        ctx.set("value", value);
        return { value };
      },
      read: restate.handlers.object.shared(async (ctx) => ({ value: (await ctx.get("value")) ?? 0 })),
    },
  });
}

const [stock, wallets, carriers] = ["stock", "wallets", "carriers"].map(participant);

const orders = restate.object({
  name: "orders",
  handlers: {
    // Restate's journal records the progress, so the order only stores its final state.
    async checkout(ctx, { product, wallet, carrier }) {
      await ctx.objectClient(stock, product).apply({});
      await ctx.objectClient(wallets, wallet).apply({});
      await ctx.objectClient(carriers, carrier).apply({});
      ctx.set("steps", 3);
      return { value: 3 };
    },
  },
});

const handler = restate.createEndpointHandler({ services: [orders, stock, wallets, carriers] });
createServer(handler).listen(Number(process.argv[2]), "127.0.0.1");
