const { env } = require("node:process");
const { setTimeout: sleep } = require("node:timers/promises");
const { Pool } = require("pg");

async function write() {
  const pool = new Pool();
  const client = await pool.connect();
  for (let i = 0; i < 10_000; i++) {
    await pool.query(env.WRITE);
    await client.query("BEGIN");
    await client.query(env.WRITE);
    await sleep(10);
    await client.query("COMMIT");
    await sleep(10);
  }
}

write();
