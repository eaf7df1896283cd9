// Jobs that do nothing on graphile-worker. As on Outpost, the producers and the workers share a process.
//
// Usage: node graphile.js PORT DATABASE_URL PRESET
import { Logger, makeWorkerUtils, run } from "graphile-worker";
import { serve } from "./serve.js";

const PRESETS = {
  // The settings from https://worker.graphile.org/docs/performance.
  documented: { localQueue: { size: 500 }, completeJobBatchDelay: 0 },
  // Trades latency for larger batches, which leaves more CPU time for the producers.
  batched: {
    localQueue: { size: 2000, refetchDelay: { durationMs: 50, threshold: 1000, maxAbortThreshold: Infinity } },
    completeJobBatchDelay: 25,
  },
};
const PRODUCER_POOL_SIZE = 32;
const FILL_BATCH_LEN = 5000;

const [port, connectionString, preset] = process.argv.slice(2);
// By default, every job is logged.
const logger = new Logger(() => (level, message) => level === "error" && console.error(message));
const utils = await makeWorkerUtils({ connectionString, logger, maxPoolSize: PRODUCER_POOL_SIZE });
await utils.migrate();

let runs = 0;
let gate = null;
async function nothing() {
  if (gate) await gate.promise;
  runs += 1;
}

const worker = { connectionString, concurrentJobs: 24, maxPoolSize: 25, failJobBatchDelay: 0, ...PRESETS[preset] };
await run({ logger, taskList: { nothing }, crontab: "", noHandleSignals: true, preset: { worker } });

serve(port, {
  async Produce({ producers, millis }) {
    const end = performance.now() + millis;
    let value = 0;
    async function produce() {
      while (performance.now() < end) {
        await utils.addJob("nothing", {});
        value += 1;
      }
    }
    await Promise.all(Array.from({ length: producers }, produce));
    return { value };
  },
  async Fill({ value }) {
    gate = Promise.withResolvers();
    for (let left = value; left > 0; left -= FILL_BATCH_LEN) {
      await utils.addJobs(Array(Math.min(left, FILL_BATCH_LEN)).fill({ identifier: "nothing", payload: {} }));
    }
    return { value };
  },
  Release() {
    gate.resolve();
    gate = null;
    return {};
  },
  Runs: () => ({ value: runs }),
});
