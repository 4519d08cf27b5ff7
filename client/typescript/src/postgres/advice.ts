// Explains the server's errors that only the fence causes. They keep their class and their SQLSTATE.
import { sqlstate } from "./driver.js";

const ACTIVE_TRANSACTION = "25001";
const INVALID_TRANSACTION_TERMINATION = "2D000";

const IDLE_LIMIT =
  "fencepost's SQL guard limits a fenced transaction's idle time to the takeover timeout, unless the guard's owner may end the session. " +
  "If the limit is not your own, run GRANT pg_signal_backend TO the role that installed the guard, and don't run the job as a superuser";
const NEEDS_NO_TRANSACTION = "the fence runs each statement in a transaction; run this one in unfenced()";
const SETTING_AFTER_GUARD = "the fence's guard counts as a query; send SET TRANSACTION by itself, right after BEGIN";

export const TIMEOUT_HINT =
  "the fence rolls this statement back if its connection is closed, as by pool.query, or if the job ends first; " +
  "use statement_timeout, which rolls it back with or without the fence";

export function adviseOnIdleLimit(error: unknown): void {
  append(error, IDLE_LIMIT);
}

/** For the error of a statement that followed the guard. `implicit` says that the transaction is the adapter's. */
export function adviseOnStatement(error: unknown, text: string | undefined, implicit: boolean): void {
  if (sqlstate(error) !== ACTIVE_TRANSACTION && sqlstate(error) !== INVALID_TRANSACTION_TERMINATION) return;
  if (/^\s*set\s+transaction\b/i.test(text ?? "")) append(error, SETTING_AFTER_GUARD);
  else if (implicit) append(error, NEEDS_NO_TRANSACTION);
}

function append(error: unknown, advice: string): void {
  if (!(error instanceof Error) || error.message.includes(advice)) return;
  const message = `${error.message} (${advice})`;
  error.stack = error.stack?.replace(error.message, () => message);
  error.message = message;
}
