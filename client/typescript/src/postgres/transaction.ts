import { FencepostError } from "../errors.js";
import { refusal } from "../refusal.js";
import { adviseOnIdleLimit, adviseOnStatement } from "./advice.js";
import type { Connection } from "./connection.js";
import { sqlstate } from "./driver.js";
import type { Fence } from "./fence.js";
import { firstAccess, mayAllowWrites } from "./sqltext.js";
import type { Sendable } from "./statement.js";

// The SQLSTATEs for a statement in a transaction that has already failed, and for a session that was terminated because
// it was idle in a transaction for too long.
const IN_FAILED_TRANSACTION = "25P02";
const IDLE_TIMEOUT = "25P03";
const LOCK_AFTER_SNAPSHOT =
  "fenced can't run LOCK before a transaction's first query at REPEATABLE READ or SERIALIZABLE: " +
  "the fence has already taken the snapshot, so the job would read old data; use READ COMMITTED";

/**
 * A transaction that began inside `fenced`. It calls the SQL guard before the first statement that needs it, and checks
 * the fences (fence.ts) before each statement. Once it has a `failure`, each further statement throws that error.
 */
export class Transaction {
  readonly fences: readonly Fence[];
  /** Whether the adapter, and not the job, began the transaction, to wrap a statement in auto-commit. */
  readonly implicit: boolean;
  /** The error for which the adapter won't let the transaction commit, such as a stale token. */
  failure: Error | undefined;
  readonly #connection: Connection;
  /** Whether BEGIN has been sent. */
  #begun: boolean;
  #guarded = false;
  /** The check, made at most once, of whether a newer holder of the lease has terminated the session. */
  #probed: Promise<unknown> | undefined;
  /**
   * Whether a LOCK needs no further check (see #checkLock). That is so once the job's own query has taken the snapshot,
   * or the isolation level is known to be READ COMMITTED.
   */
  #mayLock = false;

  /**
   * The job sends the BEGIN of its own transactions. That of an implicit one is sent later, in one query with the
   * guard, which saves a round trip.
   */
  constructor(connection: Connection, fences: readonly Fence[], { implicit = false } = {}) {
    this.#connection = connection;
    this.fences = fences;
    this.implicit = implicit;
    this.#begun = !implicit;
  }

  /** Whether the guard has been called successfully. */
  get guarded(): boolean {
    return this.#guarded;
  }

  /** Runs one of the job's statements. The guard precedes the first one that can read, write or set a savepoint. */
  async run(statement: Sendable): Promise<unknown> {
    if (this.failure) throw this.failure;
    try {
      this.check();
      // The kind "other" is any statement that needs the guard, unlike SET or COMMIT.
      if (statement.kind === "other") await this.#prepareFor(statement.text);
      await this.#begin();
    } catch (error) {
      // If an earlier statement such as SET has failed, the server refuses everything in this transaction, including
      // the guard. The job's statement would have got the same error, so pass it on without recording a `failure`.
      throw sqlstate(error) === IN_FAILED_TRANSACTION ? error : await this.#fail(error);
    }
    try {
      return await statement.send();
    } catch (error) {
      // Add advice to the error's message if the adapter's guard or transaction has caused it.
      if (this.#guarded) adviseOnStatement(error, statement.text, this.implicit);
      // Only the end of the session or a refusal by the guard is final. The job can recover from other errors by
      // rolling back to a savepoint.
      const fatal = this.#connection.endedBy(error) || refusal(error) !== undefined;
      throw fatal ? await this.#fail(error) : error;
    }
  }

  /** Takes the error of a ROLLBACK, and reports whether the session has ended for a reason that comes from fencing. */
  async endedByFence(error: unknown): Promise<boolean> {
    return this.#connection.endedBy(error) && (this.failure ?? (await this.#explainEnd())) !== undefined;
  }

  /** Tells the fences that the client went back to the pool while this transaction was open. */
  released(): void {
    for (const fence of this.fences) fence.released({ justBegun: !this.#guarded });
  }

  /** Throws if one of the leases has ended, or one of the calls of `fenced` has finished. */
  check(): void {
    for (const fence of this.fences) fence.check();
  }

  async #begin(): Promise<void> {
    if (!this.#begun) await this.#connection.send("BEGIN");
    this.#begun = true;
  }

  /**
   * Calls the guard before a statement, if that is still needed. The guard is a query, so it makes PostgreSQL take the
   * transaction's snapshot. That matters if the job meant to LOCK a table before the snapshot; see #checkLock.
   */
  async #prepareFor(text: string | undefined): Promise<void> {
    if (this.#mayLock || text === undefined) return this.#guard();
    // `first` is what the query does first: "lock" a table, take the "snapshot" by accessing data, or "neither".
    const first = firstAccess(text);
    // Before a LOCK, begin the transaction now, so that #staysReadOnly can ask whether it is read-only.
    if (first === "lock") await this.#begin();
    // A query that takes the snapshot anyway always gets the guard. Others skip it in a read-only transaction.
    if (first === "snapshot") this.#mayLock = true;
    else if (await this.#staysReadOnly(text)) return;
    await this.#guard();
    if (first === "lock") await this.#checkLock();
  }

  /**
   * Reports whether the transaction is read-only, and this statement leaves it so. The guard can then be skipped, and
   * the snapshot is not taken until the job's first query.
   */
  async #staysReadOnly(text: string): Promise<boolean> {
    if (!this.#begun || this.#guarded || mayAllowWrites(text)) return false;
    const readOnly = await this.#connection.show("transaction_read_only");
    return readOnly === "on";
  }

  /**
   * Refuses a LOCK before the job's first query at REPEATABLE READ or SERIALIZABLE. The guard has already taken the
   * snapshot, so the job would miss everything that is committed while it waits for the lock.
   */
  async #checkLock(): Promise<void> {
    const level = await this.#connection.show("transaction_isolation");
    if (level === "repeatable read" || level === "serializable") throw new FencepostError(LOCK_AFTER_SNAPSHOT);
    this.#mayLock = true;
  }

  /** Calls the guard of each fence, once per transaction. */
  async #guard(): Promise<void> {
    if (this.#guarded) return;
    for (const fence of this.fences) {
      // If BEGIN has not been sent yet, the second argument has it sent in the same query.
      await fence.guard(this.#connection.send, !this.#begun);
      this.#begun = true;
    }
    this.#guarded = true;
    this.check(); // the lease may have ended while the guard was waiting
  }

  /** Records the failure of the transaction, and returns the error that the job should get. */
  async #fail(error: unknown): Promise<unknown> {
    // If the session has ended, find out why. Otherwise, let each fence turn a refusal by the guard into fencepost's
    // own error.
    const failure = this.#connection.endedBy(error)
      ? await this.#explainEnd()
      : this.fences.reduce((explained, fence) => fence.explain(explained), error);
    this.failure = failure as Error | undefined;
    return failure ?? error;
  }

  /**
   * Returns the error that explains why the session has ended: a lost lease, a finished call of `fenced`, or the limit
   * on idle time. It returns undefined if the end has nothing to do with fencing, and the job then gets pg's own
   * errors.
   */
  async #explainEnd(): Promise<unknown> {
    // `probe` calls the guard on a separate connection. If the token is stale, that ends the lease, and `check` throws.
    this.#probed ??= Promise.all([this.#connection.rollBack(), ...this.fences.map((fence) => fence.probe())]);
    await this.#probed;
    try {
      this.check();
    } catch (loss) {
      return loss;
    }
    // `broken` is the error with which the session ended.
    const { broken } = this.#connection;
    if (sqlstate(broken) !== IDLE_TIMEOUT) return undefined;
    adviseOnIdleLimit(broken);
    return broken;
  }
}
