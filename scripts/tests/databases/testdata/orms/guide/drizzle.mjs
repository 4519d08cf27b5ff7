import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable, text } from "drizzle-orm/pg-core";
import { withLease } from "fencepost";
import { fenced } from "fencepost/pg";

const db = drizzle(process.env.DATABASE_URL);
const orders = pgTable("orders", { id: integer(), state: text() });

async function runPayroll() {
  await db.transaction((tx) => tx.update(orders).set({ state: "paid" }).where(eq(orders.id, 7)));
}

await withLease("payroll", { waitMs: 60_000 }, (lease) => fenced(lease, db, "orders", runPayroll));
await db.$client.end();
