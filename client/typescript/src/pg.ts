// The PostgreSQL adapter. It fences every transaction that a job makes through a pool of node-postgres (pg), also with
// Drizzle or knex on top. Its parts are in postgres/, whose README.md explains how they hook into those libraries.
//
// Words used in the adapter:
// - The "job" is the work that is passed to `fenced`, with all async tasks that it starts.
// - A Fence stands for one call of `fenced`. Calls can nest, so the async context carries a list of fences.
// - The "guard" is the SQL guard, the database function that refuses a stale token.
// - A "client" is one of pg's connections. Its Session intercepts its queries, and calls the guard in each transaction.
// - An "implicit" transaction is one that the adapter puts around a statement in auto-commit.
// - A "submittable" is pg's name for a query object that handles the protocol itself, such as a cursor or a stream.

import { FencepostError } from "./errors.js";
import { Lease } from "./lease.js";
import { Fence, fencesInScope, UNFENCED, within } from "./postgres/fence.js";
import { type Database, poolOf } from "./postgres/pools.js";
import { checkRuntime } from "./postgres/runtime.js";

export type { Database } from "./postgres/pools.js";

/**
 * Runs the work, and calls the SQL guard in each transaction that it makes on the database. It returns what the work returns.
 * Former holders are locked out before the work starts. Without resources, it guards the resource `lease:NAME`.
 *
 * If the guard refuses the token, the lease is lost, and this throws a StaleTokenError. Async tasks that the work starts
 * are fenced, too, and are refused once it has ended. Other users of the database's pool are not affected.
 */
export function fenced<T>(lease: Lease, database: Database, work: () => T): Promise<Awaited<T>>;
export function fenced<T>(
  lease: Lease,
  database: Database,
  resources: string | readonly string[],
  work: () => T,
): Promise<Awaited<T>>;
export async function fenced(lease: Lease, database: Database, ...rest: unknown[]): Promise<unknown> {
  const work = rest.pop();
  if (!(lease instanceof Lease) || typeof work !== "function") {
    throw new TypeError("fenced: the arguments are a lease that withLease gave you, a database, any resources, and a function");
  }
  // The keeper holds the lease's state. poolOf finds the pool behind the database object, and hooks into it.
  const keeper = Lease.keeperOf(lease);
  const pool = poolOf(database);
  const fence = new Fence(keeper, pool, resourcesOf(lease, rest));
  // Keep the fences of enclosing calls, with two exceptions: those whose pool was garbage-collected, and those that
  // this fence `succeeds`, which are finished calls for the same lease and pool.
  const enclosing = (fencesInScope() ?? []).filter((other) => other.pool && !fence.succeeds(other));
  for (const other of enclosing) {
    // Let closed connections be garbage-collected. `check` throws if the enclosing call, or its lease, has ended.
    other.forgetClosedConnections();
    if (other.pool === pool) other.check();
  }
  // Refuse a JavaScript runtime that loses the async context.
  await checkRuntime();
  // `within` runs a function with the given fences in its async context, and UNFENCED is the empty list. `open` locks
  // out former holders.
  await within(UNFENCED, () => fence.open(pool));

  let result: unknown;
  let unreported: Error | undefined;
  try {
    // The query builders of ORMs run when they are awaited, so that must happen inside the scope.
    result = await within([...enclosing, fence], async () => await (work as () => unknown)());
  } catch (error) {
    throw unwrap(error);
  } finally {
    // `close` rolls back what the job left open. It returns an error that the job could not be given, such as that of a
    // commit that failed after a cursor's last row.
    unreported = await fence.close();
  }
  keeper.signal.throwIfAborted(); // the job may have caught and ignored the loss of the lease
  if (unreported) throw unreported;
  return result;
}

/**
 * Runs work without the guard, although it is called inside `fenced`. Use it for statements that can't run in a
 * transaction, such as VACUUM.
 */
export function unfenced<T>(work: () => T): Promise<Awaited<T>>;
export function unfenced(work: () => unknown): Promise<unknown> {
  return within(UNFENCED, async () => await work());
}

/**
 * Validates the resources, and returns them sorted. All jobs then guard them in the same order, and so can't deadlock.
 */
function resourcesOf(lease: Lease, given: unknown[]): string[] {
  const names = given.flat();
  if (!names.every((name): name is string => typeof name === "string" && name !== "")) {
    throw new TypeError("fenced: the resources must be a name or an array of names, and no name may be empty");
  }
  return names.length === 0 ? [`lease:${lease.name}`] : [...new Set(names)].sort();
}

/**
 * Drizzle wraps the error of each statement in an error that has the field `query`. This unwraps fencepost's own
 * errors.
 */
function unwrap(error: unknown): unknown {
  const wrapped = error instanceof Error && "query" in error ? error.cause : undefined;
  return wrapped instanceof FencepostError ? wrapped : error;
}
