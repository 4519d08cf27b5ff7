// Hooks into a pool once, so that each of its clients has a Session, which knows who checked it out.
//
// A pool opens connections and serves waiters in the async context of whoever calls it. So it is always called outside
// of all fences, or one caller's fences would pass to others.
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

export function poolOf(database: Database): Pool {
  const given = Object(database) as { $client?: object; client?: KnexClient };
  // In both ORMs, the object of a transaction has no pool.
  const knex = given.client?.driverName === "pg" && given.client.pool ? given.client : undefined;
  const inner = knex?.config?.connectionPool ?? knex?.pool ?? given.$client ?? given;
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

/** Fails before anything is hooked. The client that it makes is never connected. */
function checkDriver(Client: PgPool["Client"]): void {
  if (!(new Client({}).connection instanceof EventEmitter)) throw unsupported("client.connection, as pg-native does");
}

function hookPgPool(pool: PgPool): Pool {
  checkDriver(pool.Client);
  if (!Array.isArray(pool._clients)) throw unsupported("pool._clients");
  hookCallbacks(pool, pool.Client.prototype as object);
  const hooked: Pool = {
    inUse: () => pool.totalCount - pool.idleCount,
    spare: () => pool.idleCount - pool.waitingCount,
    async borrow(use) {
      const client = (await pool.connect()) as Client;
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
  // The guard can end a session just after its release. The pool then drops the client, and emits an error.
  pool.on("error", ignore);
  const takeBack = (client: Client) => sessionOf(hooked, client).release();
  // The events also cover the checkouts that began before these hooks.
  pool.on("acquire", (client: Client) => (sessionOf(hooked, client).checkedOut = true));
  pool.on("release", (_: unknown, client: Client) => takeBack(client));
  for (const client of pool._clients) sessionOf(hooked, client);
  skipDiscarded(pool, hooked);
  refuseBegin(pool, hooked);
  hookCheckouts(pool, (client, context) => sessionOf(hooked, client).handOver(context), takeBack);
  return hooked;
}

/** pool.query releases its client after BEGIN, so the job's next statements would commit one by one. */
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

/** Makes a checkout drop a client that must not be reused, and take the next one. */
function skipDiscarded(pool: PgPool, hooked: Pool): void {
  const connect = pool.connect.bind(pool);
  const usable = async (client: Client): Promise<Client> => {
    const session = sessionOf(hooked, client);
    await session.leftovers;
    if (session.reusable) return client;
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
    // The creator either returns a promise or calls back. That of knex also runs afterCreate.
    connectApart: () =>
      new Promise((resolve, reject) => {
        pool.creator((error, client) => (error ? reject(error) : resolve(client)))?.then(resolve, reject);
      }),
  };
  pool.on("acquireSuccess", (_, client) => (sessionOf(hooked, client).checkedOut = true));
  for (const { resource } of pool.used) sessionOf(hooked, resource);

  const validate = pool.validate.bind(pool);
  pool.validate = async (client) => {
    const session = sessionOf(hooked, client);
    session.checkedOut = true;
    // First, because knex drops a client whose statement has timed out, and that statement may never end.
    if (!session.reusable || !(await validate(client))) return false;
    await session.leftovers;
    return session.reusable;
  };

  const acquire = pool.acquire.bind(pool);
  pool.acquire = () => {
    const context = fencesInScope();
    const pending = within(undefined, acquire);
    pending.promise = pending.promise.then((client) => {
      delete client.__knexTxId;
      sessionOf(hooked, client).handOver(context);
      return client;
    });
    return pending;
  };

  const release = pool.release.bind(pool);
  pool.release = (client) => {
    // knex releases a stream's client a second time when the stream closes. By then, a transaction may have it.
    if (client.__knexTxId && sessionOf(hooked, client).inMidTransaction) return false;
    // First, because the pool hands the client on at once.
    if (pool.used.some(({ resource }) => resource === client)) sessionOf(hooked, client).release();
    return within(undefined, () => release(client));
  };
  return hooked;
}
