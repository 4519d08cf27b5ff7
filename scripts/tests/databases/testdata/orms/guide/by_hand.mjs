import { withLease } from "fencepost";
import pg from "pg";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const report = (error) => console.warn("the database session has ended:", error.message);
pool.on("error", report);
pool.on("connect", (client) => client.on("error", report));

await withLease("payroll", { waitMs: 60_000 }, async (lease) => {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    await client.query("SELECT fencepost_guard('orders', $1, $2)", [lease.name, lease.token]);
    await client.query("UPDATE orders SET state = 'paid' WHERE id = 7");
    await client.query("COMMIT");
    client.release();
  } catch (error) {
    client.release(true); // closes the connection, which rolls the transaction back
    throw error;
  }
});
await pool.end();
