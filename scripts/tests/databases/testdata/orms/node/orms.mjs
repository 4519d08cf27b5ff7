// What the runner does through each ORM. A handle is the ORM's database, or one of its transactions.
import { eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { bigint, pgTable, varchar } from "drizzle-orm/pg-core";
import knex from "knex";
import pg from "pg";

const CHECKOUT_MS = 600_000;

const entries = pgTable("entries", {
  id: bigint({ mode: "number" }).generatedByDefaultAsIdentity(),
  label: varchar(),
  token: bigint({ mode: "number" }),
});

export const orms = {
  drizzle: {
    open: (connection, max) => drizzle(new pg.Pool({ ...connection, max })),
    close: (db) => db.$client.end(),
    transaction: (db, { read_only, serializable }, body) => {
      const accessMode = read_only ? "read only" : undefined;
      const isolationLevel = serializable ? "serializable" : undefined;
      return db.transaction(body, accessMode || isolationLevel ? { accessMode, isolationLevel } : undefined);
    },
    write: (db, row) => db.insert(entries).values(row),
    read: (db) => db.select().from(entries).where(eq(entries.id, 1)),
    sql: (db, text) => db.execute(sql.raw(text)),
  },

  knex: {
    open: (connection, max) => {
      const log = { warn: console.error, error: console.error, deprecate: console.error };
      return knex({ client: "pg", connection, pool: { min: 0, max }, acquireConnectionTimeout: CHECKOUT_MS, log });
    },
    close: (db) => db.destroy(),
    transaction: (db, { read_only, serializable }, body) =>
      db.transaction(body, { readOnly: read_only, isolationLevel: serializable ? "serializable" : undefined }),
    write: (db, row) => db("entries").insert(row),
    read: (db) => db("entries").where({ id: 1 }),
    sql: (db, text) => db.raw(text),
  },
};
