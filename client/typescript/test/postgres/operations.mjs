// The ordinary operations that the comparison draws from. Each returns what a program would see.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { eq, sql } from "drizzle-orm";
import { integer, pgTable, text as textColumn } from "drizzle-orm/pg-core";
import pg from "pg";
import copy from "pg-copy-streams";
import Cursor from "pg-cursor";
import QueryStream from "pg-query-stream";
import { admin, checkedOut, until } from "./fixture.mjs";

/**
 * @typedef {object} Step
 * @property {any} db the pool, knex or Drizzle
 * @property {number} id a key that may exist already
 * @property {<T>(choices: T[]) => T} pick
 * @property {() => Promise<object[]>} stored the rows as another connection sees them
 */

export const TABLE = "CREATE TABLE items (id int PRIMARY KEY, n int DEFAULT 0, label text UNIQUE DEFERRABLE INITIALLY DEFERRED)";
const items = pgTable("items", { id: integer(), n: integer(), label: textColumn() });
const BUMP = "WITH bumped AS (UPDATE items SET n = n + 1 RETURNING id) SELECT id FROM bumped ORDER BY id";
const UPSERT = "INSERT INTO items (id, label) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET label = $2 RETURNING *";
const BLOCKED = "UPDATE items SET n = n + 100 WHERE (SELECT pg_advisory_xact_lock(7)) IS NOT NULL";

/** Like the subclasses of date libraries, for times before 15:00 UTC. */
class TokyoDate extends Date {
  getTimezoneOffset() {
    return -540;
  }

  getHours() {
    return this.getUTCHours() + 9;
  }
}

/** Reduces a result or an error to what must be equal. */
export async function outcomeOf(/** @type {() => unknown} */ work) {
  try {
    return summary(await work());
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error;
    return { error: error.constructor.name, code: (error.cause ?? error).code, message: error.message };
  }
}

function summary(/** @type {any} */ result) {
  if (Array.isArray(result)) return result.map(summary);
  if (!result?.fields) return result;
  return { type: result.constructor.name, command: result.command, rowCount: result.rowCount, rows: result.rows };
}

async function inTurn(/** @type {pg.Client} */ client, /** @type {unknown[]} */ queries) {
  const seen = [];
  for (const query of queries) seen.push(await outcomeOf(() => client.query(query)));
  return seen;
}

/** Runs work while the statement BLOCKED has to wait. */
function blocking(/** @type {() => Promise<unknown>} */ work) {
  return checkedOut(admin, async (blocker) => {
    await blocker.query("SELECT pg_advisory_lock(7)");
    return work().finally(() => blocker.query("SELECT pg_advisory_unlock(7)"));
  });
}

function signalBlocked(/** @type {"cancel" | "terminate"} */ signal) {
  const query = `SELECT pg_${signal}_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted`;
  return until("the statement waits", async () => (await admin.query(query)).rowCount > 0);
}

function cancelled(/** @type {() => unknown} */ work) {
  return blocking(() => Promise.all([outcomeOf(work), signalBlocked("cancel")]));
}

async function kill(/** @type {pg.Client} */ client) {
  const ended = new Promise((resolve) => client.on("error", () => {}).once("end", resolve));
  await admin.query("SELECT pg_terminate_backend($1)", [client.processID]);
  await ended;
}

/** Statements that mean something both in a transaction and outside one. */
function statements(/** @type {Step} */ { id, pick }, /** @type {number} */ count) {
  const choices = [
    `INSERT INTO items (id) VALUES (${id})`,
    `INSERT INTO items (id) VALUES (${id + 20}); INSERT INTO items (id) VALUES (1); SELECT 1 AS last`,
    `DELETE FROM items WHERE id > ${id + 5}`,
    "UPDATE items SET label = 'twice'",
    BUMP,
    "SELECT 1 / 0",
    "SAVEPOINT a",
    "ROLLBACK TO a",
    "RELEASE a",
    "LOCK items",
    "DECLARE c CURSOR FOR SELECT 1",
    `SET application_name = 'job ${id}'`,
    "SET LOCAL application_name = 'local'",
    `SELECT set_config('application_name', 'call ${id}', ${pick([true, false])})`,
    "SET work_mem = 'much'",
    "SHOW application_name",
    "SET CONSTRAINTS ALL IMMEDIATE",
    "SELECT pg_advisory_lock_shared(8)",
    "SELECT pg_advisory_unlock_all()",
    "CREATE TEMPORARY TABLE scratch () ON COMMIT DROP",
    "-- nothing",
  ];
  return Array.from({ length: count }, () => pick(choices));
}

/** @type {Record<string, (client: pg.Client, step: Step) => unknown>} */
const ON_A_CLIENT = {
  "statements in auto-commit": (client, step) => inTurn(client, statements(step, 8)),
  "a transaction": (client, step) =>
    inTurn(client, [step.pick(["BEGIN", "BEGIN READ ONLY"]), ...statements(step, 4), step.pick(["COMMIT", "ROLLBACK"])]),
  "statements that need a transaction": (client) => inTurn(client, ["LOCK items", "SAVEPOINT a", "DECLARE c CURSOR FOR SELECT 1"]),
  "a transaction that a setting fails": (client) => inTurn(client, ["BEGIN", "SET work_mem = 'much'", BUMP, "COMMIT"]),
  "a BEGIN whose setting fails": (client) => inTurn(client, ["BEGIN; SET LOCAL work_mem = 'much'", BUMP, "COMMIT", "BEGIN NOW", BUMP]),
  "an empty transaction": (client) => inTurn(client, ["BEGIN", "ROLLBACK AND CHAIN", "COMMIT"]),
  async "the start of a transaction"(client) {
    await client.query("BEGIN");
    const status = client.getTransactionStatus();
    const { rows } = await admin.query("SELECT now()::text");
    return [status, await inTurn(client, [{ text: "SELECT now() < $1 AS earlier", values: [rows[0].now] }, "COMMIT"])];
  },
  "named statements": (client, { id }) =>
    inTurn(client, [
      { name: "begin", text: "BEGIN" },
      { name: "upsert", text: UPSERT, values: [id, null], rowMode: "array" },
      "COMMIT",
      { name: "begin" },
      { name: "upsert", values: [id, "undone"] },
      "ROLLBACK",
      { name: "upsert", text: "SELECT 1" },
    ]),
  "a type parser that throws": (client) => client.query({ text: BUMP, types: { getTypeParser: () => () => JSON.parse("{") } }),
  "a value that can't be encoded": (client, { id }) => client.query(UPSERT, [id, { big: 1n }]),
  "a date with a time zone of its own": (client) => client.query("SELECT $1::timestamp::text", [new TokyoDate(0)]),
  "values that change after the call"(client, { id }) {
    const values = [{ id }, new Date(id), Buffer.from([id]), [[{ id }, null]]];
    const config = { text: "SELECT $1::json AS a, $2::timestamptz AS b, $3::bytea AS c, $4::json[] AS d", values };
    return client.query("").then(() => {
      const result = client.query(config);
      values[0].id = -1;
      values[1].setTime(-1);
      values[2].fill(0);
      values[3].pop();
      config.text = "SELECT 1";
      return result;
    });
  },
  async "the events of a query and its client"(client, { stored }) {
    await client.query("LISTEN news");
    const [[{ payload }]] = await Promise.all([once(client, "notification"), client.query("NOTIFY news, 'sent'")]);
    const seen = [];
    client.query(new pg.Query(BUMP)).on("row", (row) => seen.push(row));
    await once(client, "drain");
    return [payload, [...seen], await stored()];
  },
  async "a cursor that is closed early"(client, { stored }) {
    const cursor = client.query(new Cursor(BUMP, [], { rowMode: "array" }));
    const rows = await cursor.read(1);
    await cursor.close();
    return [rows, client.getTransactionStatus(), await stored()];
  },
  "a cursor that fails halfway": (client) => client.query(new Cursor("UPDATE items SET n = 9 RETURNING 1 / (id - 3)")).read(100),
  "COPY FROM": (client, { id, pick }) =>
    pipeline(Readable.from([`${id + 40}\n`, pick(["", "1\n", "x\n"])]), client.query(copy.from("COPY items (id) FROM STDIN"))),
  async "COPY TO"(client, { stored }) {
    const lines = await text(client.query(copy.to(`COPY (${BUMP}) TO STDOUT`)));
    return [lines, await stored()];
  },
  "a cancelled statement": (client) => cancelled(() => client.query(BLOCKED)),
  async query_timeout(client) {
    await client.query("");
    const seen = await blocking(() => inTurn(client, [BLOCKED, BUMP].map((text) => ({ text, query_timeout: 1 }))));
    return [seen, await client.query("SELECT 1")];
  },
  async "a session that dies while it is idle"(client, { pick }) {
    await inTurn(client, pick([[""], ["BEGIN", BUMP]]));
    await kill(client);
    return inTurn(client, [BUMP, "ROLLBACK", "BEGIN", BUMP]);
  },
};

/** @type {Record<string, (step: Step) => unknown>} */
export const PG = {
  ...Object.fromEntries(
    Object.entries(ON_A_CLIENT).map(([name, run]) => [name, (step) => checkedOut(step.db, (client) => run(client, step))]),
  ),
  "pool.query": (step) => inTurn(step.db, statements(step, 2)),
  async "a transaction that ends with its connection"({ db }) {
    const client = await db.connect();
    await inTurn(client, ["BEGIN", BUMP]);
    client.release(true);
    return checkedOut(db, (next) => inTurn(next, ["BEGIN", "UPDATE items SET label = 'twice'", "COMMIT", "ROLLBACK"]));
  },
  async "DISCARD ALL"({ db }) {
    const client = await db.connect();
    const seen = await inTurn(client, ["SET search_path = tenant", "DISCARD ALL", "SHOW search_path"]);
    client.release(true); // pg doesn't know that its named statements are gone
    return seen;
  },
  "a session that dies in the pool": async ({ db }) => {
    await kill(await checkedOut(db, (client) => client.query("").then(() => client)));
    return db.query(BUMP);
  },
  "a session that dies in a statement": ({ db }) =>
    blocking(() => Promise.all([outcomeOf(() => db.query(BLOCKED)), signalBlocked("terminate")])),
  "a loop over a stream that updates each row": ({ db }) =>
    checkedOut(db, async (client) => {
      for await (const { id } of client.query(new QueryStream(BUMP))) await db.query("UPDATE items SET n = n + id WHERE id = $1", [id]);
    }),
  "a loop over COPY that updates each row": ({ db }) =>
    checkedOut(db, async (client) => {
      const input = client.query(copy.to(`COPY (${BUMP}) TO STDOUT`));
      for await (const id of createInterface({ input })) await db.query("UPDATE items SET n = n + id WHERE id = $1", [id]);
    }),
};

/** @type {Record<string, (step: Step) => unknown>} */
export const KNEX = {
  "an insert": ({ db, id }) => db("items").insert({ id }).returning("*"),
  "raw statements": (step) => inTurn({ query: (query) => step.db.raw(query) }, statements(step, 6)),
  "a batch that may fail halfway": ({ db, id }) => db.batchInsert("items", [{ id: id + 20 }, { id }], 1).returning("id"),
  "nested transactions": (step) =>
    step.db.transaction(async (tx) => [
      await outcomeOf(() => tx.transaction((nested) => nested.raw(statements(step, 1)[0]))),
      await tx("items").increment("n"),
    ]),
  "a transaction with options": ({ db, pick }) =>
    db.transaction((tx) => tx("items").increment("n"), { isolationLevel: "serializable", readOnly: pick([true, false]) }),
  "a cancelled statement": ({ db }) => cancelled(() => db.raw(BLOCKED)),
  "a session that dies in the pool": async ({ db }) => {
    const client = await db.client.acquireConnection();
    await client.query("");
    await db.client.releaseConnection(client);
    await kill(client);
    return db.raw(BUMP);
  },
  async "a loop over a stream that updates each row"({ db }) {
    for await (const { id } of db.raw(BUMP).stream()) await db("items").increment("n", id).where({ id });
  },
  async "a stream that ends during a transaction"({ db }) {
    const stream = db("items").where({ id: 1 }).stream();
    await once(stream, "readable");
    await db.transaction(async (tx) => {
      await tx("items").increment("n");
      await once(stream.resume(), "close");
    });
  },
  async "a stream that is left early"({ db }) {
    for await (const row of db.raw(`SELECT 1 FROM generate_series(1, 1000)`).stream()) return row;
  },
};

/** @type {Record<string, (step: Step) => unknown>} */
export const DRIZZLE = {
  "a batch that may fail halfway": ({ db, id }) => db.insert(items).values([{ id: id + 20 }, { id }]).returning(),
  "raw statements": (step) => inTurn({ query: (query) => step.db.execute(sql.raw(query)) }, statements(step, 2)),
  "a prepared statement": ({ db, id }) => db.select().from(items).where(eq(items.id, sql.placeholder("id"))).prepare("one").execute({ id }),
  "nested transactions": (step) =>
    step.db.transaction(async (tx) => [
      await outcomeOf(() => tx.transaction((nested) => nested.execute(sql.raw(statements(step, 1)[0])))),
      await tx.update(items).set({ n: step.id }),
      step.pick([true, false]) && tx.rollback(),
    ]),
  "a commit that fails": ({ db }) => db.transaction((tx) => tx.update(items).set({ label: "twice" }), { isolationLevel: "repeatable read" }),
  "a cancelled statement": ({ db }) => cancelled(() => db.transaction((tx) => tx.execute(sql.raw(BLOCKED)))),
  "a session that dies in a transaction": ({ db }) =>
    db.transaction(async (tx) => {
      await tx.execute(sql.raw(BUMP));
      await kill(tx.session.client);
    }),
};
