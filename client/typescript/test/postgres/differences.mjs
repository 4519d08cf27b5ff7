// What the comparison can't draw: the edges of a scope, other roles, and the differences that remain.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import pg from "pg";
import copy from "pg-copy-streams";
import QueryStream from "pg-query-stream";
import { program } from "../../dist/test/realnode.js";
import { admin, checkedOut, connection, elsewhere, guarded, job, until, withKnex } from "./fixture.mjs";

const TAKEOVER_TIMEOUT_MS = 5000;
const ONE_CLIENT = /the fence.*keep one client/;
const SLOW = "SELECT pg_sleep(3600)";

job("a stream that the job leaves early, as its last step, is committed", {}, async ({ scope, pool, table }) => {
  const fill = `INSERT INTO ${table} (label) SELECT NULL FROM generate_series(1, 1000) RETURNING id`;
  const first = async (/** @type {AsyncIterable<object>} */ stream) => {
    for await (const row of stream) return row;
  };
  await scope(() => checkedOut(pool, (client) => first(client.query(new QueryStream(fill)))));
  await withKnex({ connection }, (db) => scope(() => first(db.raw(fill).stream()), db));
  assert.equal((await admin.query(`TABLE ${table}`)).rowCount, 2000);
  assert.equal(pool.idleCount, 1);
});

job("a loop over a long COPY can update the rows that it has changed", { pool: { max: 2 } }, async ({ scope, pool, table, insert }) => {
  await admin.query(insert("a"));
  const work = async (/** @type {pg.Client} */ client) => {
    let bytes = 0;
    for await (const chunk of client.query(copy.to(`COPY (UPDATE ${table} SET label = 'b' RETURNING repeat('x', 999999)) TO STDOUT`))) {
      await pool.query(`UPDATE ${table} SET label = 'c'`);
      bytes += chunk.length;
    }
    return bytes;
  };
  assert.equal(await scope(() => checkedOut(pool, work)), 1_000_000);
});

job("a dead connection in the pool doesn't keep the job from starting", {}, async ({ scope, pool }) => {
  const client = await checkedOut(pool, (client) => client);
  pool.once("acquire", () => client.connection.stream.destroy());
  assert.equal(await scope(() => guarded(pool)), true);
  assert.ok(client.connection.stream.destroyed);
});

job("the pool's type parsers don't see the fence's results", { pool: { types: { getTypeParser: () => assert.fail } } }, async (fixture) => {
  const { scope, pool, table, insert, rows } = fixture;
  await scope(() => pool.query(`LOCK ${table}; ${insert("a")}`));
  assert.equal(await rows(), "a");
});

job("what can't work in the fence's transaction names the way out", {}, async ({ scope, pool, table }) => {
  await scope(async () => {
    await assert.rejects(pool.query(`VACUUM ${table}`), { code: "25001", message: /the fence.*unfenced/ });
    await assert.rejects(pool.query("DO 'BEGIN COMMIT; END'"), { code: "2D000", message: /the fence.*unfenced/ });
    await assert.rejects(pool.query("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT 1"), /the fence.*by itself/);
  });
});

job("a transaction that is sent to the pool fails before it has stored anything", {}, async ({ scope, pool, insert, rows }) => {
  await scope(async () => {
    await assert.rejects(pool.query("BEGIN"), ONE_CLIENT);
    await assert.rejects(promisify(pool.query).call(pool, { text: "START TRANSACTION" }, []), ONE_CLIENT);
    for (const text of ["BEGIN", insert("unrelated"), "COMMIT"]) await elsewhere(() => pool.query(text));
  });
  await withKnex({ connection }, (db) =>
    scope(async () => {
      await db.raw("BEGIN");
      await assert.rejects(db.raw(insert("never")), ONE_CLIENT);
    }, db),
  );
  assert.equal(await rows(), "unrelated");
});

job("a transaction can't go on after its client's release, but the job can", {}, async ({ scope, pool, insert, rows }) => {
  await scope(async () => {
    const client = await pool.connect();
    await client.query("BEGIN");
    client.release();
    await assert.rejects(client.query(insert("never")), ONE_CLIENT);
    await assert.rejects(pool.query("COMMIT"), ONE_CLIENT);
    await pool.query(insert("a"));
  });
  assert.equal(await rows(), "a");
});

job("a statement that times out says what the fence does with it", {}, async ({ scope, pool }) => {
  const expected = { message: "Query read timeout", hint: /the fence.*statement_timeout/ };
  await assert.rejects(scope(() => pool.query({ text: SLOW, query_timeout: 1 })), expected);
});

job("a statement that times out doesn't block the pool's next user", { pool: { pipeline: true } }, async ({ scope, pool }) => {
  await withKnex({ connection, pool: { min: 0, max: 1 }, log: { warn() {} } }, (db) =>
    scope(() => assert.rejects(db.raw(SLOW).timeout(100), /timeout/).then(() => db.raw("SELECT 1")), db),
  );
  await scope(() => Promise.all([assert.rejects(pool.query({ text: SLOW, query_timeout: 100 }), /timeout/), pool.query("SELECT 1")]));
});

job("if another role owns the guard, a slow loop works, and an idle transaction names the grant", {}, async ({ scope, table }) => {
  await admin.query(`CREATE ROLE ${table} LOGIN`);
  await admin.query(`CREATE DATABASE ${table} OWNER ${table}`);
  const owner = new pg.Pool({ ...connection, database: table, user: table });
  await owner.query(execFileSync(program, ["guard", "sql", "--dialect=postgres", `--takeover-timeout=${TAKEOVER_TIMEOUT_MS}ms`], { encoding: "utf8" }));
  await owner.end();

  const pool = new pg.Pool({ ...connection, database: table });
  const slowLoop = async (/** @type {pg.Client} */ client) => {
    let last;
    for await (last of client.query(new QueryStream("SELECT generate_series(1, 1000) AS n"))) {
      if (last.n === 1) await sleep(1.2 * TAKEOVER_TIMEOUT_MS);
    }
    assert.equal(last.n, 1000);
  };
  const idle = async (/** @type {pg.Client} */ client) => {
    await client.query("BEGIN");
    await client.query("SELECT 1");
    await until("the session has ended", () => client.connection.stream.destroyed);
    await assert.rejects(client.query("COMMIT"), { code: "25P03", message: /SQL guard.*GRANT pg_signal_backend/ });
    await client.query("ROLLBACK");
  };
  await scope(() => Promise.all([checkedOut(pool, slowLoop), checkedOut(pool, idle)]), pool).finally(() => pool.end());
});
