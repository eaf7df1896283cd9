// The counter as a Restate virtual object.
import * as restate from "@restatedev/restate-sdk";
import { createServer } from "node:http2";

const counter = restate.object({
  name: "counter",
  handlers: {
    async add(ctx) {
      const value = ((await ctx.get("value")) ?? 0) + 1;
      ctx.set("value", value);
      return { value };
    },
    read: restate.handlers.object.shared(async (ctx) => ({ value: (await ctx.get("value")) ?? 0 })),
    async fill(ctx, { items }) {
      ctx.set("list", items);
      return { value: items.length };
    },
    async rotate(ctx, { item }) {
      const items = await ctx.get("list");
      items.shift();
      items.push(item);
      ctx.set("list", items);
      return { value: items.length };
    },
  },
});

createServer(restate.createEndpointHandler({ services: [counter] })).listen(9080, "127.0.0.1");
