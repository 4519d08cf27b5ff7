// Nothing of a job whose clean-up was refused reaches the pool's next user.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { StaleTokenError } from "fencepost";
import { admin, checkedOut, connection, elsewhere, ENDED, job, until, withKnex } from "./fixture.mjs";

const ENTER = "SET search_path = tenant; SELECT pg_advisory_lock_shared(9)";
const LEAVE = "RESET search_path; SELECT pg_advisory_unlock_shared(9)";
const PID = "SELECT pg_backend_pid()";

/** @typedef {(text: string) => Promise<import("pg").QueryResult>} Query */

async function inTenant(/** @type {Query} */ query) {
  return (await query("SHOW search_path")).rows[0].search_path === "tenant";
}

/** The lock must go even if nobody uses the pool. */
async function assertClean(/** @type {Query} */ query) {
  const locks = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = 0 AND objid = 9";
  await until("the job's lock is gone", async () => (await admin.query(locks)).rowCount === 0);
  assert.deepEqual(await Promise.all([inTenant(query), inTenant(query)]), [false, false]);
}

const onKnex = (config, use) => withKnex(config, (db) => use(db, async (text) => await db.raw(text)));
const POOLS = {
  pg: (pool, use) => use(pool, (text) => checkedOut(pool, (client) => client.query(text))),
  knex: (_, use) => onKnex({ connection, pool: { min: 2, max: 2 } }, use),
  "knex on a pg.Pool": (pool, use) => onKnex({ connectionPool: pool }, use),
};

for (const [name, withPool] of Object.entries(POOLS)) {
  job(`${name} discards all connections of a replaced holder`, { stale: true, pool: { max: 2 } }, ({ scope, pool, replace }) =>
    withPool(pool, async (db, query) => {
      pool.on("error", assert.ifError);
      const work = async () => {
        await Promise.all([query(ENTER), query(ENTER)]);
        await replace();
        await query(LEAVE);
      };
      await assert.rejects(scope(work, db), StaleTokenError);
      await assertClean(query);
    }),
  );

  job(`${name} discards a connection after a call behind comments`, { stale: true }, ({ scope, pool, replace }) =>
    withPool(pool, async (db, query) => {
      await admin.query("CREATE OR REPLACE FUNCTION set_tenant(int) RETURNS void LANGUAGE sql AS 'SET search_path = tenant'");
      const work = async () => {
        await query("-- name\n/* name */ SELECT set_tenant(7)");
        await replace();
        await query("SELECT 1");
      };
      await assert.rejects(scope(work, db), StaleTokenError);
      await assertClean(query);
    }),
  );

  job(`${name} discards a connection whose clean-up comes after the scope`, {}, ({ scope, pool }) =>
    withPool(pool, async (db, query) => {
      const cleanUp = await scope(() => query(ENTER).then(() => AsyncResource.bind(() => query(LEAVE))), db);
      await assert.rejects(cleanUp(), ENDED);
      await assertClean(query);
    }),
  );

  job(`${name} keeps a changed connection through the next run, until a late clean-up`, {}, ({ scope, pool }) =>
    withPool(pool, async (db, query) => {
      const inFirstRun = await scope(() => query(ENTER).then(() => AsyncResource.bind((work) => work())), db);
      await inFirstRun(() => scope(() => query("SELECT 1"), db));
      assert.ok((await Promise.all([inTenant(query), inTenant(query)])).includes(true));
      await assert.rejects(inFirstRun(() => query(LEAVE)), ENDED);
      await assertClean(query);
    }),
  );

  job(`${name} discards a connection whose clean-up can't be fenced`, {}, ({ scope, pool }) =>
    withPool(pool, async (db, query) => {
      await assert.rejects(scope(() => query(ENTER).then(() => query(`ROLLBACK; ${LEAVE}`)), db), /several statements/);
      await assertClean(query);
    }),
  );

  job(`${name} keeps the connection of a replaced holder that has only used rows`, { stale: true }, ({ scope, pool, replace, insert }) =>
    withPool(pool, async (db, query) => {
      const before = await query(PID);
      const work = async () => {
        await query(insert("a"));
        await replace();
        await query(insert("late"));
      };
      await assert.rejects(scope(work, db), StaleTokenError);
      assert.deepEqual((await query(PID)).rows, before.rows);
    }),
  );

  job(`${name} keeps the connection of a job that holds its lease`, {}, ({ scope, pool }) =>
    withPool(pool, async (db, query) => {
      const before = await query(PID);
      await scope(() => assert.rejects(query("SELECT 1 / 0"), { code: "22012" }), db);
      assert.deepEqual((await query(PID)).rows, before.rows);
    }),
  );
}

job("a waiter doesn't get a client that was released before its clean-up was refused", { stale: true }, async ({ scope, pool, replace }) => {
  let seen;
  const work = async () => {
    const client = await pool.connect();
    seen = elsewhere(() => inTenant((text) => pool.query(text)));
    await client.query(ENTER);
    await replace();
    const cleanUp = client.query(LEAVE);
    client.release();
    await cleanUp;
  };
  await assert.rejects(scope(work), StaleTokenError);
  assert.equal(await seen, false);
});

job("a request that has the job's connection keeps it until its release", { stale: true, pool: { max: 2 } }, async (fixture) => {
  const { scope, pool, replace, insert, rows } = fixture;
  let client;
  const work = async () => {
    await pool.query("SET lock_timeout = 0");
    client = await elsewhere(() => pool.connect());
    await replace();
    await pool.query("SELECT 1");
  };
  await assert.rejects(scope(work), StaleTokenError);
  await client.query(insert("unrelated"));
  client.release();
  assert.equal(pool.totalCount, 0);
  assert.equal(await rows(), "unrelated");
});
