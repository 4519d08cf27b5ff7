import { FencepostError } from "../errors.js";
import { refusal } from "../refusal.js";
import { adviseOnIdleLimit, adviseOnStatement } from "./advice.js";
import type { Connection } from "./connection.js";
import { sqlstate } from "./driver.js";
import type { Fence } from "./fence.js";
import { firstAccess, mayAllowWrites } from "./sqltext.js";
import type { Sendable } from "./statement.js";

const IN_FAILED_TRANSACTION = "25P02";
const IDLE_TIMEOUT = "25P03";
const LOCK_AFTER_SNAPSHOT =
  "fenced can't run LOCK before a transaction's first query at REPEATABLE READ or SERIALIZABLE: " +
  "the fence has already taken the snapshot, so the job would read old data; use READ COMMITTED";

/** A transaction that began inside `fenced`. Once it has failed, it only repeats its error. */
export class Transaction {
  readonly fences: readonly Fence[];
  /** Whether the adapter has put it around a statement in auto-commit. */
  readonly implicit: boolean;
  /** Why the fence keeps it from committing. */
  failure: Error | undefined;
  readonly #connection: Connection;
  #begun: boolean;
  #guarded = false;
  #probed: Promise<unknown> | undefined;
  /** Whether a LOCK works as it does without the guard: after the job's first query, or at READ COMMITTED. */
  #mayLock = false;

  /** The BEGIN of an implicit transaction is sent with the guard, which saves a round trip. */
  constructor(connection: Connection, fences: readonly Fence[], { implicit = false } = {}) {
    this.#connection = connection;
    this.fences = fences;
    this.implicit = implicit;
    this.#begun = !implicit;
  }

  get guarded(): boolean {
    return this.#guarded;
  }

  /** Runs one of the job's statements. The guard precedes the first one that can read, write or set a savepoint. */
  async run(statement: Sendable): Promise<unknown> {
    if (this.failure) throw this.failure;
    try {
      this.check();
      if (statement.kind === "other") await this.#prepareFor(statement.text);
      await this.#begin();
    } catch (error) {
      // After a setting has failed, the server refuses the guard as it would refuse the statement.
      throw sqlstate(error) === IN_FAILED_TRANSACTION ? error : await this.#fail(error);
    }
    try {
      return await statement.send();
    } catch (error) {
      if (this.#guarded) adviseOnStatement(error, statement.text, this.implicit);
      // The job can recover from other errors, by rolling back to a savepoint.
      const fatal = this.#connection.endedBy(error) || refusal(error) !== undefined;
      throw fatal ? await this.#fail(error) : error;
    }
  }

  /** Whether the fence is the reason that a ROLLBACK has found the session ended. */
  async endedByFence(error: unknown): Promise<boolean> {
    return this.#connection.endedBy(error) && (this.failure ?? (await this.#explainEnd())) !== undefined;
  }

  /** Its client has gone back to the pool. */
  released(): void {
    for (const fence of this.fences) fence.released({ justBegun: !this.#guarded });
  }

  check(): void {
    for (const fence of this.fences) fence.check();
  }

  async #begin(): Promise<void> {
    if (!this.#begun) await this.#connection.send("BEGIN");
    this.#begun = true;
  }

  async #prepareFor(text: string | undefined): Promise<void> {
    if (this.#mayLock || text === undefined) return this.#guard();
    const first = firstAccess(text);
    if (first === "lock") await this.#begin();
    if (first === "snapshot") this.#mayLock = true;
    else if (await this.#staysReadOnly(text)) return;
    await this.#guard();
    if (first === "lock") await this.#checkLock();
  }

  /** A read-only transaction needs no guard, so its snapshot can wait for the job's first query. */
  async #staysReadOnly(text: string): Promise<boolean> {
    if (!this.#begun || this.#guarded || mayAllowWrites(text)) return false;
    const readOnly = await this.#connection.show("transaction_read_only");
    return readOnly === "on";
  }

  /** The guard's query has taken the snapshot, which would miss all that is committed while the job waits for its lock. */
  async #checkLock(): Promise<void> {
    const level = await this.#connection.show("transaction_isolation");
    if (level === "repeatable read" || level === "serializable") throw new FencepostError(LOCK_AFTER_SNAPSHOT);
    this.#mayLock = true;
  }

  async #guard(): Promise<void> {
    if (this.#guarded) return;
    for (const fence of this.fences) {
      await fence.guard(this.#connection.send, !this.#begun);
      this.#begun = true;
    }
    this.#guarded = true;
    this.check(); // the guard may have had to wait
  }

  async #fail(error: unknown): Promise<unknown> {
    const failure = this.#connection.endedBy(error)
      ? await this.#explainEnd()
      : this.fences.reduce((explained, fence) => fence.explain(explained), error);
    this.failure = failure as Error | undefined;
    return failure ?? error;
  }

  /** The result is undefined if the end of the session has nothing to do with the fence. The job then gets pg's errors. */
  async #explainEnd(): Promise<unknown> {
    this.#probed ??= Promise.all([this.#connection.rollBack(), ...this.fences.map((fence) => fence.probe())]);
    await this.#probed;
    try {
      this.check();
    } catch (loss) {
      return loss;
    }
    const { broken } = this.#connection;
    if (sqlstate(broken) !== IDLE_TIMEOUT) return undefined;
    adviseOnIdleLimit(broken);
    return broken;
  }
}
