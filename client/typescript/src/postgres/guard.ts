// Builds and sends the calls of the SQL guard, the database function that checks a fencing token. The calls have
// literals instead of parameters, so that one query can carry BEGIN and the calls for all resources.
//
// The guard's last argument, `true`, asks for a concurrent call. That waits only for transactions with older tokens, so
// the job's own transactions don't wait for each other.

import { FencepostError, GuardSetupError } from "../errors.js";
import { type Send, sqlstate } from "./driver.js";

const UNDEFINED_FUNCTION = "42883";
const UNDEFINED_SCHEMA = "3F000";

// The guard is skipped in a read-only transaction, where PostgreSQL would refuse it. That is safe, because after this
// query, PostgreSQL no longer lets the transaction become writable.
const IS_WRITABLE = "pg_catalog.current_setting('transaction_read_only') = 'off'";
// A former holder that idles in a transaction must not block the next holder forever. So the guard limits a
// transaction's idle time to the takeover timeout. It leaves the limit alone only if the session already has one, and
// the next holder is permitted to terminate the session. So where the session has no limit ('0'), this SQL sets one of
// 24 days for this transaction, which lets the job idle.
const ALLOW_IDLING = `CASE pg_catalog.current_setting('idle_in_transaction_session_timeout')
  WHEN '0' THEN pg_catalog.set_config('idle_in_transaction_session_timeout', '24d', true) END`;

/** Guards one resource with one token. */
export class Guard {
  /** The SQL that guards the transaction in which it runs. */
  text: string;
  readonly #arguments: string;
  readonly #values: [resource: string, lease: string, token: number];

  constructor(resource: string, lease: string, token: number) {
    this.#values = [resource, lease, token];
    this.#arguments = `${literal(resource)}, ${literal(lease)}, ${token}`;
    this.text = `SELECT ${ALLOW_IDLING}, fencepost.guard(${this.#arguments}, true) WHERE ${IS_WRITABLE}`;
  }

  /**
   * Raises the resource's watermark in a transaction of its own. It throws a GuardSetupError if no guard is installed.
   */
  async raise(send: Send): Promise<void> {
    if (await callIfInstalled(send, `SELECT fencepost.guard(${this.#arguments}, true)`)) return;
    // Fall back to the only function that the guard of fencepost 0.1.0 has. That guard terminates no sessions, so it
    // needs its limit on idle time, and ALLOW_IDLING is left out.
    const call = `SELECT fencepost_guard(${this.#arguments})`;
    this.text = `${call} WHERE ${IS_WRITABLE}`;
    if (await callIfInstalled(send, call)) return;
    const command = "fencepost guard sql --dialect postgres | psql YOUR_DATABASE";
    throw new GuardSetupError(`the SQL guard is not installed in this database; run: ${command}`, "not_installed");
  }

  /**
   * Prevents a deadlock. The program may have called the guard itself with this token, in a transaction that is still
   * open, so that its new watermark is not committed yet. `raise` would wait for that transaction, which in turn may be
   * waiting for `fenced`. In that case, this throws.
   */
  async checkNotRaising(send: Send): Promise<void> {
    // $1, $2 and $3 are the resource, the lease and the token. A protected table can be named in several ways, and
    // `resolve` returns the one resource that they all mean.
    const resource = "fencepost.resolve($1, current_schemas(false))";
    // former_holders lists the sessions whose open transaction has called the guard with a token below its last
    // argument. So the difference is the sessions with exactly this token.
    const holders = `SELECT pid FROM fencepost.former_holders(${resource}, $2, $3::bigint + 1)
      EXCEPT SELECT pid FROM fencepost.former_holders(${resource}, $2, $3)`;
    // `idle` finds a row if one of them is idle in its transaction, and `unraised` if the committed watermark is still
    // below the token.
    const idle = `SELECT FROM pg_stat_activity WHERE state = 'idle in transaction' AND pid IN (${holders})`;
    const unraised = `SELECT WHERE NOT EXISTS (SELECT FROM fencepost.watermarks WHERE resource = ${resource} AND lease = $2 AND token >= $3)`;
    // If a query fails, for example because the guard is missing, the check passes. The two queries are sent
    // separately, because the second needs a later snapshot than the first.
    const finds = (text: string) => send(text, this.#values).then(({ rowCount }) => rowCount > 0, () => false);
    if ((await finds(idle)) && (await finds(unraised))) {
      throw new FencepostError("fenced can't begin inside an open transaction that has called the guard; call fenced first, and begin the transaction in it");
    }
  }
}

/** Sends a call of the guard, and returns false if its function or schema doesn't exist. */
async function callIfInstalled(send: Send, text: string): Promise<boolean> {
  try {
    await send(text);
    return true;
  } catch (error) {
    if (sqlstate(error) === UNDEFINED_FUNCTION || sqlstate(error) === UNDEFINED_SCHEMA) return false;
    throw error;
  }
}

/**
 * Quotes text as an SQL escape string, E'...', which means the same under all server settings. A NUL is escaped too, so
 * that the server refuses it. Unescaped, it would cut the query short.
 */
function literal(text: string): string {
  const escape = (character: string) => `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return `E'${text.replace(/['\\\0]/g, escape)}'`;
}
