import { FencepostError } from "../errors.js";
import { emitWithin } from "./callbacks.js";
import { Connection } from "./connection.js";
import type { Client, Send } from "./driver.js";
import { type Fence, fencesInScope, type Pool, UNFENCED, within } from "./fence.js";
import { type Sendable, type Statement, statementOf } from "./statement.js";
import { Transaction } from "./transaction.js";

const UNFENCEABLE =
  "fenced can't guard a two-phase commit, or a query that has several statements and begins or ends a transaction; " +
  "send BEGIN, COMMIT and ROLLBACK by themselves";
const BEGAN_OUTSIDE = "this connection is in a transaction that began outside fenced; call fenced first, and begin the transaction in it";

/** What pg returns for BEGIN or ROLLBACK. */
const resultOf = (command: string) => ({ command, rowCount: null, oid: null, rows: [], fields: [] });

/** Takes over the queries of one pooled client. It fences those of a job, and passes the others on. */
export class Session {
  readonly #pool: Pool;
  readonly #client: Client;
  readonly #connection: Connection;
  /** The fences in which the client was checked out. */
  #owners: readonly Fence[] = [];
  #transaction: Transaction | undefined;
  /** A failed transaction that the server has not rolled back yet. */
  #needsRollback = false;
  /** Statements run one after another, so that none gets between the guard's. */
  #queue: Promise<unknown> = Promise.resolve();
  #queued = 0;
  /** Whether the server is working on a statement of the job. */
  #busy = false;

  constructor(pool: Pool, client: Client) {
    this.#pool = pool;
    this.#client = client;
    this.#connection = new Connection(client);

    const emit = client.emit.bind(client);
    client.emit = (event, ...args) => {
      if (event === "error") this.#connection.broken ??= args[0];
      if (event !== "error" || this.#queued === 0) return emit(event, ...args);
      // pool.query would report this event, instead of the statement's error, which says whether the token is stale.
      void this.#queue.then(() => emit(event, ...args));
      return true;
    };

    client.query = (config, values, callback) => {
      const context = fencesInScope();
      const fences = this.#fencesFor(context);
      if (fences.length === 0 && this.#queued === 0 && !this.#transaction) {
        this.#emitWithin(context);
        return this.#connection.query(config, values, callback);
      }
      const statement = statementOf(this.#connection.query, client.connection, config, values, callback);
      const outcome = this.#enqueue(() => {
        this.#emitWithin(context ?? fences);
        return within(context ?? fences, () => this.#run(statement, fences));
      });
      return statement.answer(outcome);
    };
  }

  /** The client is checked out in a context, or goes back to the pool. The next user's statements wait for this rollback. */
  handOver(context: readonly Fence[] | undefined): void {
    this.#owners = context?.filter((fence) => fence.pool === this.#pool) ?? [];
    const reset = () => {
      this.#emitWithin(undefined);
      if (this.#transaction) this.#abandon();
    };
    if (this.#queued === 0 && !this.#transaction) reset();
    else void this.#enqueue(reset);
  }

  async fenceClosed(): Promise<void> {
    void this.#enqueue(() => {
      try {
        this.#transaction?.check();
      } catch (error) {
        this.#fail(error as Error);
      }
    });
    if (!this.#busy) await this.#queue; // a statement that nobody awaits may never end
  }

  /** Runs statements of the adapter's own, each in a transaction of its own. */
  lend(use: (send: Send) => Promise<void>): Promise<unknown> {
    return this.#enqueue(async () => {
      if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
      return use(this.#connection.send);
    });
  }

  /** The server's messages, such as notices, belong to the client's last query. */
  #emitWithin(context: readonly Fence[] | undefined): void {
    emitWithin(this.#client, context);
    emitWithin(this.#client.connection, context);
  }

  #fencesFor(context: readonly Fence[] | undefined): readonly Fence[] {
    if (context === UNFENCED) return UNFENCED;
    const others = context?.filter((fence) => fence.pool === this.#pool && !this.#owners.includes(fence)) ?? [];
    return others.length === 0 ? this.#owners : [...this.#owners, ...others];
  }

  /** A rollback follows the step's answer. Otherwise, an error of query_timeout would have to wait for the slow statement. */
  #enqueue(step: () => unknown): Promise<unknown> {
    this.#queued++;
    const outcome = this.#queue.then(step);
    const tidy = async () => {
      if (this.#needsRollback) await this.#connection.rollBack();
      this.#needsRollback = false;
      this.#queued--;
    };
    this.#queue = outcome.then(tidy, tidy);
    return outcome;
  }

  async #run(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#transaction;
    if (!transaction && fences.length === 0) return statement.send();
    if (statement.kind === "rollback") return this.#rollBack(statement);
    if (statement.kind === "unfenceable") throw new FencepostError(UNFENCEABLE);
    if (transaction) {
      if (!fences.every((fence) => transaction.fences.includes(fence))) throw new FencepostError(BEGAN_OUTSIDE);
      return this.#continue(transaction, statement);
    }
    if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
    if (statement.kind === "other") return this.#autoCommit(statement, fences);
    if (statement.kind !== "begin") return new Transaction(this.#connection, fences, true).run(statement);
    // BEGIN is never refused, because Drizzle would then not release the client. The next statement is.
    this.#begin(fences, !statement.isPlainBegin);
    if (statement.isPlainBegin) return resultOf("BEGIN");
    return statement.send().catch((error: unknown) => {
      this.#abandon();
      throw error;
    });
  }

  async #continue(transaction: Transaction, statement: Statement): Promise<unknown> {
    try {
      const result = await transaction.run(this.#watched(statement));
      if (statement.kind === "commit" || this.#connection.status === "I") this.#ended();
      return result;
    } catch (error) {
      if (statement.kind === "commit") this.#abandon();
      else if (transaction.failure) this.#fail(transaction.failure);
      // ORMs would report a failed rollback instead of the error that caused it.
      if (statement.kind === "rollbackToSavepoint" && transaction.failure) return resultOf("ROLLBACK");
      throw error;
    }
  }

  async #autoCommit(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#begin(fences, false);
    let committing = false;
    try {
      const result = await transaction.run(this.#watched(statement));
      transaction.check();
      committing = true;
      await transaction.run({ kind: "commit", send: () => this.#connection.send("COMMIT") });
      this.#ended();
      return result;
    } catch (error) {
      this.#abandon();
      if (committing && statement.missesLateErrors) {
        for (const fence of fences) fence.unreported ??= error as Error;
      }
      throw error;
    }
  }

  async #rollBack(statement: Statement): Promise<unknown> {
    try {
      const result = await statement.send();
      this.#ended();
      return result;
    } catch (error) {
      this.#abandon();
      if (this.#connection.endedBy(error)) return resultOf("ROLLBACK");
      throw error;
    }
  }

  #watched(statement: Statement): Sendable {
    const send = async () => {
      this.#busy = true;
      try {
        return await statement.send();
      } finally {
        this.#busy = false;
      }
    };
    return { kind: statement.kind, text: statement.text, send };
  }

  #begin(fences: readonly Fence[], begun: boolean): Transaction {
    this.#transaction = new Transaction(this.#connection, fences, begun);
    for (const fence of fences) fence.participants.add(this);
    return this.#transaction;
  }

  /** The server has ended the transaction. After COMMIT AND CHAIN, the next one has begun. */
  #ended(): void {
    const fences = this.#transaction?.fences;
    this.#forget();
    if (fences && this.#connection.status !== "I") this.#begin(fences, true);
  }

  /** Rolls the transaction back, but refuses the job's statements until the job ends it, too. */
  #fail(error: Error): void {
    if (!this.#transaction) return;
    this.#transaction.failure ??= error;
    this.#needsRollback = true;
  }

  /** Rolls the transaction back. */
  #abandon(): void {
    this.#needsRollback = true;
    this.#forget();
  }

  #forget(): void {
    for (const fence of this.#transaction?.fences ?? []) fence.participants.delete(this);
    this.#transaction = undefined;
  }
}
