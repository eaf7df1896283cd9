// The counter as a Durable Object. Its output gate holds each response until the write has been committed.
import { DurableObject } from "cloudflare:workers";

export class Counter extends DurableObject {
  storage = this.ctx.storage.kv;

  add() {
    const value = this.read() + 1;
    this.storage.put("value", value);
    return value;
  }

  read() {
    return this.storage.get("value") ?? 0;
  }

  fill({ items }) {
    this.storage.put("list", items);
    return items.length;
  }

  rotate({ item }) {
    const items = this.storage.get("list");
    items.shift();
    items.push(item);
    return this.fill({ items });
  }
}

export default {
  async fetch(request, env) {
    const [, key, method] = new URL(request.url).pathname.split("/");
    const input = await request.json();
    return Response.json({ value: await env.COUNTER.getByName(key)[method](input) });
  },
};
