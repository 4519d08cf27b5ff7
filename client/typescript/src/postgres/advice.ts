// Adds advice to the messages of PostgreSQL errors that a job would not get without `fenced`. The errors keep their
// class and their SQLSTATE.

import { sqlstate } from "./driver.js";

// The SQLSTATEs for a statement that is not allowed in a transaction or at this point of it, such as VACUUM, and for a
// COMMIT or ROLLBACK where none is allowed, as in a procedure that is called inside a transaction.
const ACTIVE_TRANSACTION = "25001";
const INVALID_TRANSACTION_TERMINATION = "2D000";

/**
 * The guard's owner is the role that installed it. If that role can't terminate a former holder's session, the guard
 * has the server terminate sessions that are idle in a transaction for too long.
 */
const IDLE_LIMIT =
  "fencepost's SQL guard limits a fenced transaction's idle time to the takeover timeout, unless the guard's owner may end the session. " +
  "If the limit is not your own, run GRANT pg_signal_backend TO the role that installed the guard, and don't run the job as a superuser";
const NEEDS_NO_TRANSACTION = "the fence runs each statement in a transaction; run this one in unfenced()";
const SETTING_AFTER_GUARD = "the fence's guard counts as a query; send SET TRANSACTION by itself, right after BEGIN";

/**
 * The `hint` of a query_timeout error, for a statement in an implicit transaction. pg's query_timeout only stops
 * waiting, and the statement would normally still commit. In an implicit transaction, it may be rolled back instead.
 */
export const TIMEOUT_HINT =
  "the fence rolls this statement back if its connection is closed, as by pool.query, or if the job ends first; " +
  "use statement_timeout, which rolls it back with or without the fence";

/** Adds advice to the error of a session that the server terminated for being idle in a transaction. */
export function adviseOnIdleLimit(error: unknown): void {
  append(error, IDLE_LIMIT);
}

/**
 * Adds advice if a statement failed because the guard ran before it, or because it can't run in a transaction.
 * `implicit` means that the adapter, and not the job, began the transaction.
 */
export function adviseOnStatement(error: unknown, text: string | undefined, implicit: boolean): void {
  if (sqlstate(error) !== ACTIVE_TRANSACTION && sqlstate(error) !== INVALID_TRANSACTION_TERMINATION) return;
  if (/^\s*set\s+transaction\b/i.test(text ?? "")) append(error, SETTING_AFTER_GUARD);
  else if (implicit) append(error, NEEDS_NO_TRANSACTION);
}

/** Appends the advice to the error's message and stack, unless it is there already. */
function append(error: unknown, advice: string): void {
  if (!(error instanceof Error) || error.message.includes(advice)) return;
  const message = `${error.message} (${advice})`;
  // The replacement is a function, so that a "$" in the message is not taken for a pattern.
  error.stack = error.stack?.replace(error.message, () => message);
  error.message = message;
}
