import assert from "node:assert/strict";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, text, withReplicas } from "drizzle-orm/pg-core";
import { withLease } from "fencepost";
import { fenced } from "fencepost/pg";

const replica = drizzle(process.env.REPLICA_URL);
const db = withReplicas(drizzle(process.env.DATABASE_URL), [replica]);
const orders = pgTable("orders", { state: text() });
const read = (source) => source.select().from(orders);

async function pay() {
  assert.deepEqual(await read(db), [{ state: "lagging" }]);
  assert.deepEqual(await read(db.$primary), [{ state: "new" }]);
  assert.deepEqual(await db.transaction(read), [{ state: "new" }]);
  await db.$primary.update(orders).set({ state: "paid" });
}

await withLease("payroll", { waitMs: 60_000 }, (lease) => fenced(lease, db.$primary, "orders", pay));
await db.$primary.$client.end();
await replica.$client.end();
