// Hooks into a pool of pg or knex, once per pool. Each of its clients gets a Session (session.ts), which intercepts the
// client's queries. The hooks tell the Session of each checkout and release, and within which fences (calls of
// `fenced`) the checkout was made.
//
// A pool opens connections and serves waiting checkouts in the async context of whoever calls it. So the hooks always
// call the pool outside of all fences. Otherwise, one caller's fences would leak to other callers.

import { EventEmitter } from "node:events";
import { FencepostError } from "../errors.js";
import { hookCallbacks, hookCheckouts } from "./callbacks.js";
import { type Client, ignore, type KnexClient, type PgPool, type TarnPool, unsupported } from "./driver.js";
import { fencesInScope, type Pool, within } from "./fence.js";
import { Session } from "./session.js";
import { kindOf } from "./sqltext.js";
import { checkVersion } from "./versions.js";

/** A pg.Pool, a Drizzle database on a pg.Pool, or a knex instance with the client "pg". */
export type Database =
  | { connect: unknown; totalCount: number }
  | { $client: { connect: unknown; totalCount: number } }
  | { client: unknown; transaction: unknown; raw: unknown };

const NOT_A_POOL =
  'fenced: the database must be a pg.Pool, Drizzle on a pg.Pool, or knex with the client "pg", and not a connection or a transaction. ' +
  "Call fenced first, and begin transactions in it";
const BEGIN_ON_POOL = "the fence can't follow a transaction through pool.query; use pool.connect(), and keep one client from BEGIN to COMMIT";

const pools = new WeakMap<object, Pool>();
const sessions = new WeakMap<Client, Session>();

/** Returns the adapter's view of the pool behind a database object. The first call for a pool installs the hooks. */
export function poolOf(database: Database): Pool {
  const given = Object(database) as { $client?: object; client?: KnexClient };
  // In Drizzle and knex, a transaction's object has no pool, so it ends up at the TypeError below.
  const knex = given.client?.driverName === "pg" && given.client.pool ? given.client : undefined;
  // The actual pool is one that the program gave to knex, knex's own, Drizzle's ($client), or the argument itself.
  const inner = knex?.config?.connectionPool ?? knex?.pool ?? given.$client ?? given;
  // Warn if a library is newer than the tested releases.
  checkVersion("pg");
  if (knex) checkVersion("knex");
  let pool = pools.get(inner);
  if (pool) return pool;

  if ("totalCount" in inner && "Client" in inner) pool = hookPgPool(inner as unknown as PgPool);
  else if (knex && "numUsed" in inner) pool = hookTarnPool(inner as TarnPool, knex);
  else throw new TypeError(NOT_A_POOL);
  pools.set(inner, pool);
  return pool;
}

function sessionOf(pool: Pool, client: Client): Session {
  const session = sessions.get(client) ?? new Session(pool, client);
  sessions.set(client, session);
  return session;
}

/** Throws if the driver is unsupported, before any hook is installed. The client that it creates is never connected. */
function checkDriver(Client: PgPool["Client"]): void {
  if (!(new Client({}).connection instanceof EventEmitter)) throw unsupported("client.connection, as pg-native does");
}

function hookPgPool(pool: PgPool): Pool {
  checkDriver(pool.Client);
  if (!Array.isArray(pool._clients)) throw unsupported("pool._clients");
  // Make pg run each callback within the fences of the code that passed it.
  hookCallbacks(pool, pool.Client.prototype as object);
  const hooked: Pool = {
    inUse: () => pool.totalCount - pool.idleCount,
    spare: () => pool.idleCount - pool.waitingCount,
    async borrow(use) {
      const client = (await pool.connect()) as Client;
      // `lend` lets `use` send the adapter's own statements on the client.
      return sessionOf(hooked, client).lend(use).finally(client.release);
    },
    async connectApart() {
      const client = new pool.Client(pool.options);
      await client.connect();
      return client;
    },
    async setUp(client) {
      await pool.options.onConnect?.(client);
      pool.emit("connect", client);
    },
  };
  // The SQL guard can terminate a session just after its client was released. The pool then drops the client, and emits
  // an error, which would crash the process without a listener.
  pool.on("error", ignore);
  const takeBack = (client: Client) => sessionOf(hooked, client).release();
  // Unlike the hook on pool.connect, these events also cover checkouts that began before the hooks were installed.
  pool.on("acquire", (client: Client) => (sessionOf(hooked, client).checkedOut = true));
  pool.on("release", (_: unknown, client: Client) => takeBack(client));
  for (const client of pool._clients) sessionOf(hooked, client);
  skipDiscarded(pool, hooked);
  refuseBegin(pool, hooked);
  // At each checkout, tell the client's Session the fences (`context`) of the code that has checked it out.
  hookCheckouts(pool, (client, context) => sessionOf(hooked, client).handOver(context), takeBack);
  return hooked;
}

/**
 * Makes pool.query refuse a job's BEGIN. pool.query would release the client right after BEGIN, and the job's next
 * statements would commit one by one.
 */
function refuseBegin(pool: PgPool, hooked: Pool): void {
  const query = pool.query.bind(pool);
  pool.query = (config, ...rest) => {
    const text = typeof config === "string" ? config : config?.text;
    const isFenced = fencesInScope()?.some((fence) => fence.pool === hooked);
    if (!isFenced || typeof text !== "string" || kindOf(text) !== "begin") return query(config, ...rest);
    const error = new FencepostError(BEGIN_ON_POOL);
    const callback = rest.find((argument) => typeof argument === "function");
    return callback ? process.nextTick(callback, error) : Promise.reject(error);
  };
}

/**
 * Makes a checkout wait for the statements that the client's last user left running. If the client must then not be
 * reused, the checkout drops it, and takes another.
 * `session.leftovers` is a promise for those statements, or undefined if there are none.
 */
function skipDiscarded(pool: PgPool, hooked: Pool): void {
  const connect = pool.connect.bind(pool);
  const usable = async (client: Client): Promise<Client> => {
    const session = sessionOf(hooked, client);
    await session.leftovers;
    if (session.reusable) return client;
    // With `true`, pg closes the client instead of keeping it.
    client.release?.(true);
    return usable((await connect()) as Client);
  };
  pool.connect = (callback) => {
    if (!callback) return connect()?.then(usable);
    return connect((error, client, release) => {
      const session = client && sessionOf(hooked, client);
      if (!session || (session.reusable && !session.leftovers)) return callback(error, client, release);
      usable(client).then(
        (next) => callback(undefined, next, next.release),
        (failure: unknown) => callback(failure, undefined, ignore),
      );
    });
  };
}

/** Hooks into knex's pool, which is from the library tarn. */
function hookTarnPool(pool: TarnPool, knex: KnexClient): Pool {
  checkDriver(knex.driver.Client);
  if (!Array.isArray(pool.used) || typeof pool.creator !== "function" || typeof pool.validate !== "function") {
    throw unsupported("the fields used, creator and validate in the pool of knex");
  }
  hookCallbacks(knex.driver.Pool.prototype, knex.driver.Client.prototype as object);
  const hooked: Pool = {
    releasesByItself: true,
    inUse: () => pool.numUsed(),
    spare: () => pool.numFree() - pool.numPendingAcquires(),
    async borrow(use) {
      const client = await pool.acquire().promise;
      return sessionOf(hooked, client).lend(use).finally(() => pool.release(client));
    },
    // The creator either returns a promise or calls back. knex's creator also runs afterCreate, so no setUp is needed.
    connectApart: () =>
      new Promise((resolve, reject) => {
        pool.creator((error, client) => (error ? reject(error) : resolve(client)))?.then(resolve, reject);
      }),
  };
  pool.on("acquireSuccess", (_, client) => (sessionOf(hooked, client).checkedOut = true));
  for (const { resource } of pool.used) sessionOf(hooked, resource);

  // The pool validates a client before each checkout, and drops it if the result is false.
  const validate = pool.validate.bind(pool);
  pool.validate = async (client) => {
    const session = sessionOf(hooked, client);
    session.checkedOut = true;
    // Validate before waiting for leftover statements: knex drops a client whose statement has timed out, and that
    // statement may never end.
    if (!session.reusable || !(await validate(client))) return false;
    await session.leftovers;
    return session.reusable;
  };

  const acquire = pool.acquire.bind(pool);
  pool.acquire = () => {
    const context = fencesInScope();
    const pending = within(undefined, acquire);
    pending.promise = pending.promise.then((client) => {
      // Older releases of knex leave this mark of a transaction behind, which would mislead pool.release below.
      delete client.__knexTxId;
      sessionOf(hooked, client).handOver(context);
      return client;
    });
    return pending;
  };

  const release = pool.release.bind(pool);
  pool.release = (client) => {
    // knex releases a stream's client a second time when the stream closes. Ignore that release if a transaction has
    // checked out the client in the meantime.
    // knex sets __knexTxId on a client while it uses the client for a transaction.
    if (client.__knexTxId && sessionOf(hooked, client).inMidTransaction) return false;
    // Tell the Session first, because the pool may immediately give the client to a waiter.
    if (pool.used.some(({ resource }) => resource === client)) sessionOf(hooked, client).release();
    return within(undefined, () => release(client));
  };
  return hooked;
}
