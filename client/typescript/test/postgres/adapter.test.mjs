// Tests of fencepost/pg that the table of scenarios can't express.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { Readable, Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { finished, pipeline } from "node:stream/promises";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { FencepostError, GuardSetupError, StaleTokenError } from "fencepost";
import { fenced, unfenced } from "fencepost/pg";
import knex from "knex";
import pg from "pg";
import copy from "pg-copy-streams";
import Cursor from "pg-cursor";
import QueryStream from "pg-query-stream";
import { admin, checkedOut, cluster, connection, elsewhere, ENDED, guarded, IS_GUARDED, job, until, withKnex } from "./fixture.mjs";
// These tests share this file's servers.
import "./bun.mjs";
import "./comparison.mjs";
import "./differences.mjs";
import "./discarding.mjs";
import "./growth.mjs";

job("Promise.all on one connection fences each statement", { stale: true }, async ({ scope, pool, insert, rows, replace }) => {
  const work = async () => {
    assert.deepEqual(await Promise.all([1, 2, 3].map(() => guarded(pool))), [true, true, true]);
    await checkedOut(pool, (client) => Promise.all(["BEGIN", insert("a"), "COMMIT", insert("b")].map((text) => client.query(text))));
    await replace();
    const late = await Promise.allSettled(["x", "y", "z"].map((label) => pool.query(insert(label))));
    assert.ok(late.every(({ reason }) => reason instanceof StaleTokenError));
  };
  await assert.rejects(scope(work), StaleTokenError);
  assert.equal(await rows(), "a b");
});

job("callbacks run in their caller's scope, whoever opened or released the connection", {}, async ({ scope, pool }) => {
  const viaCallbacks = () =>
    new Promise((resolve, reject) => {
      pool.connect((error, client, done) => {
        if (error) return reject(error);
        const callback = () => {
          done();
          pool.query("SELECT 1", () => pool.query(IS_GUARDED, [], (error, result) => (error ? reject(error) : resolve(result.rows[0].guarded))));
        };
        client.query({ text: "SELECT 1", callback });
      });
    });
  const seen = await scope(async () => {
    (await pool.connect()).release(true); // so that the job opens the next connection
    return Promise.all([viaCallbacks(), elsewhere(viaCallbacks), viaCallbacks(), elsewhere(viaCallbacks)]);
  });
  assert.deepEqual(seen, [true, false, true, false]);
  assert.equal(await viaCallbacks(), false);
});

job("a pool's own set-up of a connection is not part of the job", {}, async ({ scope, pool }) => {
  const seen = [];
  pool.on("connect", (client) => seen.push(guarded(client)));
  await scope(async () => {
    (await pool.connect()).release(true);
    assert.equal(await guarded(pool), true);
  });
  assert.deepEqual(await Promise.all(seen), [false, false]);
});

job("a query builder that the work only returns is fenced", {}, async ({ scope, pool }) => {
  const db = drizzle(pool);
  const query = () => db.execute(sql.raw(IS_GUARDED));
  assert.equal((await scope(query, db)).rows[0].guarded, true);
  assert.equal((await scope(() => unfenced(query), db)).rows[0].guarded, false);
});

job("Drizzle releases its client, and fenced unwraps the refusal", { stale: true }, async ({ scope, pool, insert, replace }) => {
  const db = drizzle(pool);
  const write = () => db.transaction((tx) => tx.transaction((nested) => nested.execute(sql.raw(insert("late")))));
  const work = async () => {
    await replace();
    await assert.rejects(write(), (error) => error.cause instanceof StaleTokenError);
    await write();
  };
  await assert.rejects(scope(work), StaleTokenError);
  assert.deepEqual([pool.totalCount, pool.idleCount], [1, 1]);
});

job("SET TRANSACTION works after BEGIN", {}, async ({ scope, pool }) => {
  const work = async (tx) => {
    await tx.setTransaction({ isolationLevel: "repeatable read" });
    return tx.execute(sql.raw(`${IS_GUARDED} AND current_setting('transaction_isolation') = 'repeatable read'`));
  };
  assert.equal((await scope(() => drizzle(pool).transaction(work))).rows[0].guarded, true);
});

job("a chained transaction is guarded again, and a mixed query is not sent", {}, async ({ scope, pool, insert, rows }) => {
  const work = async (client) => {
    await client.query("BEGIN");
    for (const end of ["COMMIT AND CHAIN", "ROLLBACK AND CHAIN", "COMMIT"]) {
      assert.equal(await guarded(client), true);
      await client.query(end);
    }
    await assert.rejects(client.query(`COMMIT; ${insert("never")}`), /several statements/);
    assert.equal((await client.query(`${insert("a")}; ${IS_GUARDED}`))[1].rows[0].guarded, true);
  };
  await scope(() => checkedOut(pool, work));
  assert.equal(await rows(), "a");
});

job("a transaction that began before the scope refuses the job's statements", { pool: { max: 2 } }, async (fixture) => {
  const { scope, pool, insert, rows } = fixture;
  await checkedOut(pool, async (client) => {
    await client.query("BEGIN");
    await client.query(insert("a"));
    await assert.rejects(scope(() => client.query(insert("never"))), /began outside fenced/);
    await assert.rejects(scope(assert.fail, client), TypeError);
    await client.query("COMMIT");
    assert.equal(await scope(() => guarded(client)), true);
    assert.equal(await guarded(client), false);
  });
  assert.equal(await rows(), "a");
});

job("the start doesn't wait for a pool that the caller has used up", {}, async ({ scope, pool, table }) => {
  const inOtherSchema = `${table}_schema.${table}`;
  await admin.query(`CREATE SCHEMA ${table}_schema CREATE TABLE ${table} ()`);
  await admin.query("INSERT INTO fencepost.tables VALUES ($1::text::regclass, $1)", [inOtherSchema]);
  const setUp = `SET search_path = ${table}_schema`;
  const start = async (db) => {
    await admin.query("DELETE FROM fencepost.watermarks WHERE resource = $1", [inOtherSchema]);
    await db.transaction(() => scope(() => {}, db));
    const raised = await admin.query("SELECT resource FROM fencepost.watermarks WHERE resource LIKE $1", [`${table}%`]);
    assert.deepEqual(raised.rows, [{ resource: inOtherSchema }]);
  };
  pool.on("connect", (client) => client.query(setUp));
  await start(drizzle(pool));
  await withKnex({ connection, pool: { min: 0, max: 1, afterCreate: (client, done) => client.query(setUp, done) } }, start);
});

job("the start doesn't wait for the caller's own call of the guard", { pool: { max: 2 } }, async ({ scope, pool, table, lease }) => {
  await checkedOut(pool, async (client) => {
    const guardByHand = () => client.query("SELECT fencepost_guard($1, $1, $2)", [table, lease.token]);
    await client.query("SET idle_in_transaction_session_timeout = '1h'; BEGIN");
    await guardByHand();
    await assert.rejects(scope(assert.fail), /inside an open transaction/);
    await client.query("COMMIT AND CHAIN");
    await guardByHand();
    assert.equal(await scope(() => guarded(pool)), true);
    await client.query("COMMIT");
  });
});

job("a client from before the first scope goes back clean", { pool: { max: 2 } }, async ({ scope, pool, insert, rows }) => {
  const client = await pool.connect();
  await scope(async () => {
    await client.query("BEGIN");
    await client.query(insert("never"));
    client.release();
    await elsewhere(() => pool.query(insert("unrelated")));
  });
  assert.equal(await rows(), "unrelated");
});

job("a resource's name reaches the guard unchanged", {}, async ({ pool, lease, table }) => {
  const resources = [`${table}/it's`, `${table}/a\\b\\x27`, `${table}/$1; -- ü`];
  assert.equal(await fenced(lease, pool, resources, () => guarded(pool)), true);
  const { rows } = await admin.query("SELECT resource FROM fencepost.watermarks WHERE lease = $1", [lease.name]);
  assert.deepEqual(rows.map((row) => row.resource).sort(), resources.sort());
});

job("a transaction without statements ends as usual", {}, async ({ scope, pool }) => {
  const work = async (client) => {
    for (const text of ["BEGIN", "COMMIT", "BEGIN", "ROLLBACK"]) assert.equal((await client.query(text)).command, text);
    assert.equal(client.getTransactionStatus(), "I");
  };
  await scope(() => checkedOut(pool, work));
});

job("a driver that lacks what the adapter needs is refused", {}, async ({ lease }) => {
  const native = new pg.Pool({ ...connection, Client: class {} });
  await assert.rejects(fenced(lease, native, assert.fail), /doesn't support this driver.*client\.connection/);
  const changed = Object.defineProperty(new pg.Pool(connection), "totalCount", { value: 0 });
  delete changed._clients;
  await assert.rejects(fenced(lease, changed, assert.fail), /doesn't support this driver.*pool\._clients/);
});

job("a client that is released in a transaction goes back clean", {}, async ({ scope, pool, insert, rows }) => {
  await scope(async () => {
    const client = await pool.connect();
    const request = elsewhere(() => pool.query(insert("unrelated")));
    await client.query("BEGIN");
    await client.query(insert("never"));
    client.release();
    await request;
  });
  assert.equal(await rows(), "unrelated");
});

job("a client of the job is refused after the scope, and its transaction is rolled back", {}, async (fixture) => {
  const { scope, pool, insert, rows } = fixture;
  const client = await scope(async () => {
    const client = await pool.connect();
    await client.query("BEGIN");
    await client.query(insert("never"));
    return client;
  });
  assert.equal(client.getTransactionStatus(), "I");
  await assert.rejects(client.query("COMMIT"), ENDED);
  await assert.rejects(client.query(insert("late")), ENDED);
  client.release();
  assert.equal(await rows(), "");
});

job("a task of an ended scope can start the job's next run, but not another job", {}, async ({ scope, pool }) => {
  const inEndedScope = await scope(() => AsyncResource.bind((work) => work()));
  assert.equal(await inEndedScope(() => scope(() => guarded(pool))), true);
  const other = () => cluster.withLease(randomUUID(), { ttlMs: 3_600_000 }, (lease) => fenced(lease, pool, () => guarded(pool)));
  await assert.rejects(inEndedScope(other), ENDED);
  assert.equal(await inEndedScope(() => unfenced(other)), true);
});

job("a scope leaves other pools alone", {}, async ({ scope, lease }) => {
  const other = new pg.Pool(connection);
  await fenced(lease, other, () => {});
  assert.equal(await scope(() => guarded(other)), false);
  await other.end();
});

job("a refusal of the job's own guard call fails the transaction, but not for this lease", {}, async (fixture) => {
  const { scope, pool, table, insert, rows } = fixture;
  await admin.query("SELECT fencepost_guard($1, 'other', 1 << 30)", [`${table}-other`]);
  for (const [lease, expected] of [["other", { code: "LF001" }], ["third", GuardSetupError]]) {
    const work = async (client) => {
      for (const text of ["BEGIN", insert("never"), "SAVEPOINT a"]) await client.query(text);
      await assert.rejects(client.query("SELECT fencepost_guard($1, $2, 1 << 29)", [`${table}-other`, lease]), expected);
      await client.query("ROLLBACK TO a");
      await client.query("COMMIT");
    };
    await assert.rejects(scope(() => checkedOut(pool, work)), expected);
  }
  assert.equal(await rows(), "");
});

job("pool.query reports the stale token when a successor ends its session", { stale: true }, async (fixture) => {
  const { scope, pool, table, replace } = fixture;
  const slow = `SELECT pg_sleep(600) AS ${table}`;
  const work = async () => {
    const refused = assert.rejects(pool.query(slow), StaleTokenError);
    await until("the statement runs", async () => (await admin.query("SELECT FROM pg_stat_activity WHERE query = $1", [slow])).rowCount);
    await replace();
    await refused;
  };
  await assert.rejects(scope(work), StaleTokenError);
  assert.equal(await guarded(pool), false);
});

job("a session that ends for another reason is no loss of the lease", {}, async ({ scope, pool, insert, rows }) => {
  const db = drizzle(pool);
  const work = async (tx) => {
    const [{ pid }] = (await tx.execute(sql`SELECT pg_backend_pid() AS pid`)).rows;
    await admin.query("SELECT pg_terminate_backend($1, 120000)", [pid]);
    await tx.execute(sql.raw(insert("never")));
  };
  await scope(async () => {
    await assert.rejects(db.transaction(work), (error) => !(error.cause instanceof FencepostError));
    await pool.query(insert("a"));
  });
  assert.equal(await rows(), "a");
});

job("cursors and streams are fenced, and so are the queries in their callbacks", { pool: { max: 2 } }, async ({ scope, pool }) => {
  const work = async (client) => {
    const cursor = client.query(new Cursor(IS_GUARDED));
    const inCallback = new Promise((resolve) => cursor.read(5, (_, rows) => resolve(Promise.all([rows[0].guarded, guarded(pool)]))));
    assert.deepEqual(await inCallback, [true, true]);

    const seen = [];
    const stream = client.query(new QueryStream(IS_GUARDED)).on("data", (row) => seen.push(row.guarded, guarded(pool)));
    await once(stream, "end");
    await once(client.query(new pg.Query(IS_GUARDED)).on("row", (row) => seen.push(row.guarded, guarded(pool))), "end");
    assert.deepEqual(await Promise.all(seen), [true, true, true, true]);
    assert.equal(await text(client.query(copy.to(`COPY (${IS_GUARDED}) TO STDOUT`))), "t\n");
  };
  await scope(() => checkedOut(pool, work));
});

const TWO_ROWS = "SELECT generate_series(1, 2)";
const rowStream = () => new QueryStream(TWO_ROWS, [], { batchSize: 1 });
const sink = (write) => new Writable({ objectMode: true, write: (row, _, done) => void write(row).then(() => done(), done) });
const callsBack = (start, write) => new Promise((resolve) => start(() => resolve(write())));

/** The ways to read from a client. Each calls `write` from pg's callbacks or events. */
const READERS = {
  pipeline: (client, write) => pipeline(client.query(rowStream()), sink(write)),
  pipe: (client, write) => finished(client.query(rowStream()).pipe(sink(write))),
  "data events": (client, write) => finished(client.query(rowStream()).on("data", write).on("end", write)),
  "row events": (client, write) => once(client.query(new pg.Query(TWO_ROWS).on("row", write)), "end"),
  callback: (client, write) => callsBack((callback) => client.query(TWO_ROWS, callback), write),
  "callback of an error": (client, write) => callsBack((callback) => client.query("SELECT 1 / $1", [0], callback), write),
  "callback in the config": (client, write) => callsBack((callback) => client.query(Object.freeze({ text: TWO_ROWS, callback })), write),
  "callback of a Query": (client, write) => callsBack((callback) => client.query(new pg.Query(TWO_ROWS, callback)), write),
  async cursor(client, write) {
    const cursor = client.query(new Cursor(TWO_ROWS));
    await callsBack((callback) => cursor.read(1, callback), write);
    await callsBack((callback) => cursor.close(callback), write);
  },
  "COPY TO": (client, write) => pipeline(client.query(copy.to(`COPY (${TWO_ROWS}) TO STDOUT`)), sink(write)),
  async "COPY FROM"(client, write) {
    await client.query("CREATE TEMPORARY TABLE IF NOT EXISTS scratch (n int)");
    await callsBack((callback) => client.query(copy.from("COPY scratch FROM STDIN")).end("1\n", callback), write);
  },
};

/** Runs a reader in two runs of the job, and outside it. Only the job's writes must be guarded, and none refused. */
async function assertFollowsCaller({ scope, pool }, name, read) {
  const observe = async () => {
    const seen = [];
    await read(async () => seen.push(guarded(pool).catch((error) => error.message)));
    return [...new Set(await Promise.all(seen))];
  };
  const got = [await scope(observe), await scope(observe), await observe()];
  assert.deepEqual({ [name]: got }, { [name]: [[true], [true], [false]] });
}

for (const when of ["before the scope", "in an earlier run"]) {
  job(`writes are fenced in the callbacks of another connection, opened ${when}`, {}, async (fixture) => {
    const source = new pg.Pool({ ...connection, max: 1, idleTimeoutMillis: 0 });
    const plain = new pg.Client(connection);
    const db = knex({ client: "pg", connection, pool: { min: 1, max: 1 } });
    const open = () => Promise.all([source.query(""), plain.connect(), db.raw("SELECT 1")]);
    const listen = async (client, write) => {
      client.once("notification", write);
      await client.query("LISTEN news; NOTIFY news");
    };
    try {
      await (when === "before the scope" ? open() : fixture.scope(open));
      for (const [name, read] of Object.entries(READERS)) {
        await assertFollowsCaller(fixture, `pool, ${name}`, (write) => checkedOut(source, (client) => read(client, write)));
        await assertFollowsCaller(fixture, `client, ${name}`, (write) => read(plain, write));
      }
      await assertFollowsCaller(fixture, "knex", (write) => pipeline(db.raw(TWO_ROWS).stream(), sink(write)));
      await assertFollowsCaller(fixture, "notification", (write) => checkedOut(source, (client) => listen(client, write)));
    } finally {
      await Promise.all([source.end(), plain.end(), db.destroy()]);
    }
  });
}

job("the job and other requests keep their scopes while they wait for another pool", {}, async ({ scope, pool }) => {
  const source = new pg.Pool({ ...connection, max: 1 });
  const read = () => READERS.callback(source, () => guarded(pool));
  const seen = await scope(() => Promise.all([read(), elsewhere(read), read(), elsewhere(read)]));
  await source.end();
  assert.deepEqual(seen, [true, false, true, false]);
});

job("a replaced holder can't write what it streams from another pool", { stale: true }, async ({ scope, pool, insert, rows, replace }) => {
  const write = (row) => pool.query(insert(row.generate_series));
  const work = async () => {
    await replace();
    await checkedOut(admin, (client) => READERS.pipeline(client, write));
  };
  await assert.rejects(scope(work), StaleTokenError);
  assert.equal(await rows(), "");
});

job("LOCK is refused only where the guard's snapshot would precede it", {}, async ({ scope, pool, table }) => {
  const lock = `LOCK ${table}`;
  const refused = /fence.*use READ COMMITTED/;
  const work = async (client) => {
    const run = async (level, ...texts) => {
      await client.query(`BEGIN ISOLATION LEVEL ${level}`);
      try {
        for (const text of texts) await client.query(text);
      } finally {
        await client.query("COMMIT");
      }
    };
    await assert.rejects(run("REPEATABLE READ", lock), refused);
    await assert.rejects(run("SERIALIZABLE", "SET LOCAL lock_timeout = '1h'", "SAVEPOINT a", lock), refused);
    await assert.rejects(run("REPEATABLE READ READ ONLY", `SET TRANSACTION READ WRITE; ${lock}`), refused);
    await run("REPEATABLE READ", "SELECT 1", lock);
    await run("READ COMMITTED", lock);
    assert.equal((await client.query(`${lock}; ${IS_GUARDED}`))[1].rows[0].guarded, true);
    await client.query("SET default_transaction_isolation = 'repeatable read'");
    await assert.rejects(client.query(`${lock}; SELECT 1`), refused);
  };
  await scope(() => checkedOut(pool, work));
});

job("a read-only transaction takes its snapshot after its LOCK", {}, async ({ scope, pool, table, insert }) => {
  const work = async (client) => {
    await client.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    await client.query("SAVEPOINT a");
    await client.query(`LOCK ${table} IN ACCESS SHARE MODE`);
    await admin.query(insert("a"));
    assert.equal((await client.query(`TABLE ${table}`)).rowCount, 1);
    await client.query("COMMIT");
  };
  await scope(() => checkedOut(pool, work));
});

job("a cursor can be closed early, or fail", {}, async ({ scope, pool, insert, rows }) => {
  const work = async (client) => {
    await client.query(new Cursor("SELECT 1")).close();
    await assert.rejects(client.query(new Cursor("SELECT 1 / 0")).read(1), { code: "22012" });
    const cursor = client.query(new Cursor(`${insert("a")}, ('b') RETURNING id`));
    await cursor.read(1);
    await cursor.close();
  };
  await scope(() => checkedOut(pool, work));
  assert.equal(await rows(), "a b");
});

job("COPY finishes only when it has committed", { stale: true }, async ({ scope, pool, table, rows, replace }) => {
  const work = async (client) => {
    const load = (lines) => pipeline(Readable.from([lines]), client.query(copy.from(`COPY ${table} (label) FROM STDIN`)));
    await load("a\nb\n");
    assert.equal(client.getTransactionStatus(), "I");
    await assert.rejects(load("a\n"), { code: "23505" }); // the constraint is checked at the commit
    await replace();
    await assert.rejects(load("late\n"), StaleTokenError);
    await assert.rejects(client.query(new Cursor("SELECT 1")).read(1), StaleTokenError);
  };
  await assert.rejects(scope(() => checkedOut(pool, work)), StaleTokenError);
  assert.equal(await rows(), "a b");
});

job("the scope reports the failed commit of a cursor", {}, async ({ scope, pool, insert }) => {
  const work = (client) => client.query(new Cursor(`${insert("a")}, ('a') RETURNING id`)).read(5);
  await assert.rejects(scope(() => checkedOut(pool, work)), { code: "23505" });
});

job("knex streams, also if the reader stops early", {}, ({ scope }) =>
  withKnex({ connection, pool: { min: 0, max: 1 } }, async (db) => {
    const work = async () => {
      for await (const row of db.raw(`SELECT * FROM (${IS_GUARDED}) a, generate_series(1, 1000)`).stream()) {
        assert.equal(row.guarded, true);
        break;
      }
      return (await db.withUserParams({}).raw(IS_GUARDED)).rows;
    };
    assert.deepEqual(await scope(work, db), [{ guarded: true }]);
    assert.deepEqual((await db.raw(IS_GUARDED)).rows, [{ guarded: false }]);
  }),
);

job("knex and other code on one pg.Pool are fenced by either name", {}, ({ scope, pool }) =>
  withKnex({ connectionPool: pool }, async (db) => {
    const both = async () => [await guarded(pool), (await db.transaction((tx) => tx.raw(IS_GUARDED))).rows[0].guarded];
    assert.deepEqual([await scope(both, db), await scope(both, pool), await both()].flat(), [true, true, true, true, false, false]);
  }),
);

job("a pool in pipeline mode is fenced", { pool: { pipeline: true } }, async ({ scope, pool }) => {
  const work = (client) => Promise.all([guarded(client), guarded(client), unfenced(() => guarded(client))]);
  assert.deepEqual(await scope(() => checkedOut(pool, work)), [true, true, false]);
});

job("bad arguments fail before the work", {}, async ({ lease, pool }) => {
  const calls = [
    [{ name: "a", token: 1 }, pool, assert.fail],
    [lease, pool, "orders"],
    [lease, undefined, assert.fail],
    [lease, drizzle(new pg.Client(connection)), assert.fail],
    [lease, pool, "", assert.fail],
    [lease, pool, undefined, assert.fail],
  ];
  for (const call of calls) await assert.rejects(fenced(...call), TypeError);
  assert.equal(pool.totalCount, 0);
});
