// The saga on DBOS, as a workflow with three transactions.
//
// Usage: node dbos.js PORT DATABASE_URL
import { DBOS } from "@dbos-inc/dbos-sdk";
import { DrizzleDataSource } from "@dbos-inc/drizzle-datasource";
import { sql } from "drizzle-orm";
import pg from "pg";
import { serve } from "./serve.js";

const POOL_SIZE = 32;
const [port, connectionString] = process.argv.slice(2);
const database = new DrizzleDataSource("app", { connectionString, max: POOL_SIZE });
const pool = new pg.Pool({ connectionString });

async function participant(table) {
  await pool.query(`CREATE TABLE ${table} (key text PRIMARY KEY, value integer NOT NULL)`);
  const name = sql.identifier(table);
  async function apply(key) {
    const { rows } = await database.client.execute(
      sql`INSERT INTO ${name} VALUES (${key}, 1) ON CONFLICT (key) DO UPDATE SET value = ${name}.value + 1 RETURNING value`,
    );
    return rows[0].value;
  }
  // A stricter isolation level would make sagas with the same key abort each other.
  return database.registerTransaction(apply, { name: table, isolationLevel: "read committed" });
}

const reserve = await participant("stock");
const charge = await participant("wallets");
const ship = await participant("carriers");

// The workflow's own record serves as the order.
const saga = DBOS.registerWorkflow(
  async ({ product, wallet, carrier }) => {
    await reserve(product);
    await charge(wallet);
    await ship(carrier);
    return { value: 3 };
  },
  { name: "checkout" },
);

await DrizzleDataSource.initializeDBOSSchema({ connectionString });
DBOS.setConfig({
  name: "bench",
  systemDatabaseUrl: connectionString,
  systemDatabasePoolSize: POOL_SIZE,
  logLevel: "warn",
  runAdminServer: false,
});
await DBOS.launch();

serve(port, {
  Checkout: (order) => DBOS.withNextWorkflowID(order.id, () => saga(order)),
  async Read({ participant, key }) {
    const { rows } = await pool.query(`SELECT value FROM ${pg.escapeIdentifier(participant)} WHERE key = $1`, [key]);
    return rows[0] ?? {};
  },
});
