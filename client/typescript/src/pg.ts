// Fences every transaction that a job makes through a pool of node-postgres, also with Drizzle or knex on top.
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
  const keeper = Lease.keeperOf(lease);
  const pool = poolOf(database);
  const fence = new Fence(keeper, pool, resourcesOf(lease, rest));
  const enclosing = (fencesInScope() ?? []).filter((other) => other.pool && !fence.succeeds(other));
  for (const other of enclosing) {
    other.forgetClosedConnections();
    if (other.pool === pool) other.check();
  }
  await checkRuntime();
  await within(UNFENCED, () => fence.open(pool));

  let result: unknown;
  let unreported: Error | undefined;
  try {
    // The query builders of ORMs run when they are awaited, so that must happen inside the scope.
    result = await within([...enclosing, fence], async () => await (work as () => unknown)());
  } catch (error) {
    throw unwrap(error);
  } finally {
    unreported = await fence.close();
  }
  keeper.signal.throwIfAborted(); // the job may have swallowed the loss
  if (unreported) throw unreported;
  return result;
}

/** Runs work without the guard, inside `fenced`. It is for statements that can't run in a transaction, such as VACUUM. */
export function unfenced<T>(work: () => T): Promise<Awaited<T>>;
export function unfenced(work: () => unknown): Promise<unknown> {
  return within(UNFENCED, async () => await work());
}

/** Sorts the resources, so that two jobs can't wait for each other. */
function resourcesOf(lease: Lease, given: unknown[]): string[] {
  const names = given.flat();
  if (!names.every((name): name is string => typeof name === "string" && name !== "")) {
    throw new TypeError("fenced: the resources must be a name or an array of names, and no name may be empty");
  }
  return names.length === 0 ? [`lease:${lease.name}`] : [...new Set(names)].sort();
}

/** Drizzle wraps the error of each statement in one that has the field `query`. This takes our own errors out again. */
function unwrap(error: unknown): unknown {
  const wrapped = error instanceof Error && "query" in error ? error.cause : undefined;
  return wrapped instanceof FencepostError ? wrapped : error;
}
