// Nothing stays of a fenced run, but enough to refuse its late work.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { StaleTokenError } from "fencepost";
import { fenced } from "fencepost/pg";
import pg from "pg";
import { fencesInScope } from "../../dist/src/postgres/fence.js";
import { assertNoGrowth, collect, RUNS } from "../../dist/test/growth.js";
import { admin, cluster, connection, elsewhere, ENDED, guarded, job, withKnex } from "./fixture.mjs";

const run = (name, db, work) => cluster.withLease(name, { ttlMs: 3_600_000 }, (lease) => fenced(lease, db, () => work(lease)));
const replace = ({ name, token }) => elsewhere(() => admin.query("SELECT fencepost_guard($1, $2, $3)", [`lease:${name}`, name, token + 1]));

job("a job that starts its next run keeps no earlier one", {}, ({ pool, table }) =>
  assertNoGrowth((next) =>
    run(`${table}/run`, pool, async (lease) => {
      assert.ok(await guarded(pool));
      next(lease);
    }),
  ),
);

job("nor does it with knex", {}, ({ table }) =>
  withKnex({ connection }, (db) =>
    assertNoGrowth((next) =>
      run(`${table}/run`, db, async (lease) => {
        await db.transaction((tx) => tx.raw("SELECT 1"));
        next(lease);
      }),
    ),
  ),
);

job("nor if each run has its own pool", {}, ({ table }) =>
  assertNoGrowth(async (next, number) => {
    if (number % 10 === 0) await collect();
    const own = new pg.Pool(connection);
    return run(`${table}/run`, own, async (lease) => {
      assert.ok(await guarded(own));
      if (number === RUNS - 1) assert.ok(fencesInScope().length < RUNS, "the fences of all earlier runs are still in the scope");
      next(lease, own);
    }).finally(() => own.end());
  }),
);

job("nor if each run changes a session of its own pool", {}, ({ table }) =>
  assertNoGrowth((next) => {
    const own = new pg.Pool(connection);
    return run(`${table}/run`, own, async (lease) => {
      await own.query("SET lock_timeout = 0");
      next(lease, own);
    }).finally(() => own.end());
  }),
);

job("nor if each run makes a temporary table with its own knex", {}, ({ table }) =>
  assertNoGrowth((next) =>
    withKnex({ connection }, (db) =>
      run(`${table}/run`, db, async (lease) => {
        await db.raw("CREATE TEMPORARY TABLE scratch ()");
        next(lease, db.client.pool);
      }),
    ),
  ),
);

job("nor if each run loses its lease", {}, ({ pool, table }) =>
  assertNoGrowth((next) => {
    const work = async (lease) => {
      const body = JSON.stringify({ token: lease.token });
      await (await fetch(`${process.env.FENCEPOST_ENDPOINTS}/v1/leases/${lease.name}/release`, { method: "POST", body })).text();
      next(lease);
      await lease.put(lease.name, "late");
    };
    return assert.rejects(run(`${table}/run`, pool, work), { name: "LeaseLostError" });
  }),
);

job("late work is refused after a collection, with the cause of its end", {}, async ({ scope, pool, table, insert, rows }) => {
  let late;
  const leaveWork = () => (late = AsyncResource.bind(() => pool.query(insert("late"))));

  await scope(leaveWork);
  await collect();
  await assert.rejects(late(), ENDED);

  await run(`${table}/released`, pool, leaveWork);
  await collect();
  await assert.rejects(late(), { name: "LeaseLostError", reason: "released", lease: `${table}/released` });

  const refused = run(`${table}/stale`, pool, async (lease) => {
    leaveWork();
    await replace(lease);
    await pool.query(insert("refused"));
  });
  await assert.rejects(refused, StaleTokenError);
  await collect();
  await assert.rejects(late(), (error) => error instanceof StaleTokenError && error.cause.code === "LF001");
  assert.equal(await rows(), "");
});
