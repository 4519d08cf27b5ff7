import { withLease } from "fencepost";
import { fenced } from "fencepost/pg";
import knex from "knex";

const db = knex({ client: "pg", connection: process.env.DATABASE_URL });

async function runPayroll() {
  await db("orders").update({ state: "paid" }).where({ id: 7 });
}

await withLease("payroll", { waitMs: 60_000 }, (lease) => fenced(lease, db, "orders", runPayroll));
await db.destroy();
