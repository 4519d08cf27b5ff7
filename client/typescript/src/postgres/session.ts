// Intercepts the queries of one pooled pg client. A statement that belongs to a job, the work of a call of `fenced`,
// runs in a Transaction (transaction.ts), which calls the SQL guard first. If the job has begun no transaction, the
// Session puts an "implicit" one around the statement. All other statements pass through unchanged.
//
// A Fence (fence.ts) stands for one call of `fenced`. A "context" is the list of fences that some code runs within.
//
// A job may leave settings or locks on a connection that outlast its transactions. Its "clean-up" is the statements
// that undo them. If the clean-up may have been refused, the connection is discarded, so that nobody inherits them.

import { FencepostError } from "../errors.js";
import { TIMEOUT_HINT } from "./advice.js";
import { emitWithin } from "./callbacks.js";
import { Connection } from "./connection.js";
import { type Client, ignore, type Send } from "./driver.js";
import { type Fence, fencesInScope, type Participant, type Pool, UNFENCED, within } from "./fence.js";
import { changesSession } from "./sessiontext.js";
import { mustRunBare } from "./sqltext.js";
import { type Sendable, type Statement, statementOf } from "./statement.js";
import { Transaction } from "./transaction.js";

const UNFENCEABLE =
  "fenced can't guard a two-phase commit, or a query that has several statements and begins or ends a transaction; " +
  "send BEGIN, COMMIT and ROLLBACK by themselves, or run the query in unfenced()";
const BEGAN_OUTSIDE = "this connection is in a transaction that began outside fenced; call fenced first, and begin the transaction in it";

/** Returns a result like that of pg for a successful ROLLBACK. */
const rolledBack = () => ({ command: "ROLLBACK", rowCount: null, oid: null, rows: [], fields: [] });

/** The adapter's state for one pooled client. Its constructor replaces client.query and a few other methods. */
export class Session implements Participant {
  /**
   * Whether somebody has checked the client out. A client from before the first `fenced` counts as checked out until
   * its release.
   */
  checkedOut = true;
  readonly #pool: Pool;
  readonly #client: Client;
  /**
   * Direct access to the client, which bypasses the interception. Its `broken` is the error that made it unusable, if
   * any. Its `status` is the server's transaction status, where "I" means that no transaction is open.
   */
  readonly #connection: Connection;
  /** The fences of this pool within which the client was checked out. */
  #owners: readonly Fence[] = [];
  /** The job's open transaction. A failed one stays here after its rollback, until the job ends it. */
  #transaction: Transaction | undefined;
  /** Whether the adapter must send ROLLBACK after the current step of the queue. */
  #needsRollback = false;
  /**
   * The end of the queue of steps. Steps run one after another, so that no statement gets between a job's statement and
   * the BEGIN, guard and COMMIT that the adapter adds to it.
   */
  #queue: Promise<unknown> = Promise.resolve();
  /** How many steps are queued or running. */
  #queued = 0;
  /** Whether the server is working on a statement of the job. */
  #busy = false;
  /** The statements whose callers are still waiting, oldest first. */
  readonly #unanswered = new Set<Statement>();
  /** Whether the connection is closed, or is to be closed, and so must not be reused. */
  #discarded = false;
  /** Whether pg's event `drain` is held back, because our queue is not empty yet. */
  #drained = false;

  constructor(pool: Pool, client: Client) {
    this.#pool = pool;
    this.#client = client;
    this.#connection = new Connection(client);

    const emit = client.emit.bind(client);
    client.emit = (event, ...args) => {
      // pg emits `drain` when its own queue is empty. Hold that back while ours is not; #enqueue emits it later.
      if (event === "drain") this.#drained = this.#queued > 0;
      if (event === "drain" && this.#drained) return false;
      if (event === "end") this.#discarded = true;
      if (event === "error") this.#connection.broken ??= args[0];
      if (event !== "error" || this.#queued === 0) return emit(event, ...args);
      // Delay the error event until the queued statements have failed. Otherwise pool.query would report the event
      // instead of the statement's error, which says whether the token is stale.
      void this.#queue.then(() => emit(event, ...args));
      return true;
    };

    // Hide the adapter's own transactions from the program: report "I", for idle.
    const status = client.getTransactionStatus?.bind(client);
    if (status) client.getTransactionStatus = () => (this.#transaction?.implicit || this.#needsRollback ? "I" : status());
    const end = client.end.bind(client);
    client.end = (...args) => {
      this.#discarded = true;
      return end(...args);
    };
    client.query = (config, values, callback) => this.#query(config, values, callback);
  }

  get reusable(): boolean {
    return !this.#discarded && this.#connection.broken === undefined;
  }

  /** Whether the job has begun a transaction, and has not asked to end it. */
  get inMidTransaction(): boolean {
    const ending = [...this.#unanswered].some(({ kind }) => kind === "commit" || kind === "rollback");
    return this.#transaction?.implicit === false && !ending;
  }

  /**
   * If the running statement is a cursor that the job has closed, a promise that resolves when its outcome is
   * delivered.
   */
  get closingCursor(): Promise<void> | undefined {
    const [running] = this.#unanswered;
    return running?.closed ? running.answered : undefined;
  }

  /**
   * Resolves when all pending statements have been answered, and is undefined if there are none. The next checkout
   * waits for it: a fence may still refuse a statement that the last user didn't await, and then discard the
   * connection.
   */
  get leftovers(): Promise<unknown> | undefined {
    if (this.#unanswered.size === 0) return undefined;
    return Promise.all([...this.#unanswered].flatMap((statement) => statement.answered ?? []));
  }

  /** Closes the connection as soon as nobody has it checked out. The next checkout drops it from the pool. */
  discard(): void {
    if (this.#discarded) return;
    this.#discarded = true;
    if (!this.checkedOut) this.#client.end().catch(ignore);
  }

  /** Discards the connection if one of these fences' jobs may have left settings or locks on it. */
  #discardIfChanged(fences: readonly Fence[]): void {
    if (fences.some((fence) => fence.hasChanged(this))) this.discard();
  }

  /** Is called when the client goes back to the pool. */
  release(): void {
    if (!this.checkedOut) return;
    this.checkedOut = false;
    this.handOver(undefined);
    if (this.#discarded) this.#client.end().catch(ignore);
  }

  /**
   * Is called when the client changes hands: with the new user's context at a checkout, and with undefined at a
   * release. It rolls back a fenced transaction that the last user left open. The next user's statements queue behind
   * that rollback.
   */
  handOver(context: readonly Fence[] | undefined): void {
    this.#owners = context?.filter((fence) => fence.pool === this.#pool) ?? [];
    const reset = () => {
      this.#emitWithin(undefined);
      if (!this.#transaction) return;
      // Report the rollback to the fences, unless the connection is being closed. In that case, the transaction would
      // have ended without the adapter, too.
      if (this.reusable) this.#transaction.released();
      this.#abandon();
    };
    if (this.#queued === 0 && !this.#transaction) reset();
    else void this.#enqueue(reset);
  }

  /**
   * Is called when a fence has been closed. It rolls back the open transaction, and makes its further statements fail.
   */
  async fenceClosed(): Promise<void> {
    void this.#enqueue(() => {
      try {
        this.#transaction?.check();
      } catch (error) {
        this.#fail(error as Error);
      }
    });
    if (!this.#busy) await this.#queue; // don't wait for a running statement that the job didn't await: it may never end
  }

  /** Lets `use` send statements of the adapter's own, in auto-commit. It returns false if the connection is dead. */
  async lend(use: (send: Send) => Promise<void>): Promise<boolean> {
    try {
      await this.#enqueue(async () => {
        if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
        return use(this.#connection.send);
      });
      return true;
    } catch (error) {
      if (!(error instanceof FencepostError)) this.discard(); // after a query_timeout, the guard may still be running
      if (this.#connection.endedBy(error)) return false;
      throw error;
    }
  }

  /**
   * The replacement for client.query. If the query is not fenced, and nothing is queued or open, it goes straight to
   * pg.
   */
  #query(config: unknown, values: unknown, callback: unknown): unknown {
    const context = fencesInScope();
    const fences = this.#fencesFor(context);
    if (fences.length === 0 && this.#queued === 0 && !this.#transaction) {
      this.#emitWithin(context);
      return this.#connection.query(config, values, callback);
    }
    const statement = statementOf(this.#connection, config, values, callback);
    // If the statement may leave settings or locks behind, have the fences remember this connection.
    if (changesSession(statement.text)) {
      for (const fence of fences) fence.uses(this);
    }
    const outcome = this.#enqueue(() => {
      // Don't send a statement whose query_timeout has passed in the queue.
      if (statement.timedOut) return undefined;
      this.#emitWithin(context ?? fences);
      return within(context ?? fences, () => this.#run(statement, fences));
    });
    // `answer` is what client.query must return: a promise, the submittable, or undefined if there is a callback.
    const answer = statement.answer(outcome);
    this.#unanswered.add(statement);
    void statement.answered?.then(() => this.#unanswered.delete(statement));
    return answer;
  }

  /** Makes the client's events, such as the server's notices, run in the context of its latest query. */
  #emitWithin(context: readonly Fence[] | undefined): void {
    emitWithin(this.#client, context);
    emitWithin(this.#client.connection, context);
  }

  /**
   * Returns the fences that apply to a query: those within which the client was checked out, and the caller's fences on
   * this pool. Inside `unfenced`, none apply.
   */
  #fencesFor(context: readonly Fence[] | undefined): readonly Fence[] {
    if (context === UNFENCED) return UNFENCED;
    const others = context?.filter((fence) => fence.pool === this.#pool && !this.#owners.includes(fence)) ?? [];
    return others.length === 0 ? this.#owners : [...this.#owners, ...others];
  }

  /**
   * Queues a step, and returns its outcome. Any rollback that the step needs comes after the outcome is delivered, and
   * before the next step. It can't come earlier, because a failed cursor blocks the connection until it has been given
   * its error.
   */
  #enqueue(step: () => unknown): Promise<unknown> {
    this.#queued++;
    const outcome = this.#queue.then(step);
    const tidy = async () => {
      if (this.#needsRollback) await this.#connection.rollBack();
      this.#needsRollback = false;
      this.#queued--;
      if (this.#queued === 0 && this.#drained) process.nextTick(() => this.#client.emit("drain"));
    };
    this.#queue = outcome.then(tidy, tidy);
    return outcome;
  }

  /**
   * Runs a statement when its turn has come, according to its kind and the open transaction. Three kinds need
   * explaining: a "setting" reads no data (SET, RESET, SHOW), "other" may read or write data, and "unfenceable" is what
   * the message UNFENCEABLE describes.
   */
  async #run(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#transaction;
    if (!transaction && fences.length === 0) return statement.send();
    if (!transaction && statement.kind !== "begin") {
      // A release of the client may have rolled back the job's transaction. The fences throw if the job seems to
      // believe that it is still open. A COMMIT, a ROLLBACK, or a statement on a released client suggests that
      // (`continues`).
      const continues = statement.kind === "commit" || statement.kind === "rollback" || !this.checkedOut;
      for (const fence of fences) fence.checkNotReleased(continues);
    }
    if (statement.kind === "rollback") return this.#rollBack(statement, fences);
    if (statement.kind === "unfenceable") {
      this.#discardIfChanged(fences); // the refused statement may have been the job's clean-up
      throw new FencepostError(UNFENCEABLE);
    }
    if (transaction) {
      if (!fences.every((fence) => transaction.fences.includes(fence))) throw new FencepostError(BEGAN_OUTSIDE);
      return this.#continue(transaction, statement);
    }
    if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
    // mustRunBare is true for the few statements that an added transaction would alter, such as DISCARD ALL and LOCK.
    if (statement.kind === "other" && !mustRunBare(statement.text)) return this.#autoCommit(statement, fences);
    // What remains, apart from BEGIN, changes no data. Running it as a "setting" in a temporary Transaction object
    // checks the fences, but sends neither BEGIN nor the guard.
    if (statement.kind !== "begin") return new Transaction(this.#connection, fences).run({ kind: "setting", send: () => statement.send() });
    return this.#start(statement, fences);
  }

  /**
   * Sends the job's BEGIN. Even after the lease is lost, BEGIN is not refused, because Drizzle would then never release
   * the client. The next statement is refused instead.
   */
  async #start(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    this.#begin(fences);
    try {
      return await statement.send();
    } catch (error) {
      // If BEGIN succeeded, and only a setting after it in the same query failed, the transaction stays open, and the
      // server refuses its statements.
      const begun = await this.#connection.inTransaction().catch(() => false);
      if (!begun) this.#abandon();
      for (const fence of fences) fence.check(); // a newer holder of the lease may have terminated the session
      throw error;
    }
  }

  /** Runs a statement in the job's open transaction. */
  async #continue(transaction: Transaction, statement: Statement): Promise<unknown> {
    try {
      const result = await transaction.run(this.#watched(statement));
      if (statement.kind === "commit" || this.#connection.status === "I") this.#ended();
      return result;
    } catch (error) {
      if (statement.kind === "commit") this.#abandon();
      else if (transaction.failure) this.#fail(transaction.failure);
      // Pretend that the rollback succeeded. Otherwise ORMs would report its failure, and not the error that caused it.
      if (statement.kind === "rollbackToSavepoint" && transaction.failure) return rolledBack();
      throw error;
    }
  }

  /**
   * Runs a statement that the job sent outside of a transaction, inside an implicit transaction that calls the guard.
   */
  async #autoCommit(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#begin(fences, { implicit: true });
    statement.timeoutHint = TIMEOUT_HINT;
    let result: unknown;
    try {
      result = await transaction.run(this.#watched(statement));
    } catch (error) {
      // The error may come from a type parser in this process, while the server has run the statement successfully
      // (canCommit). Then commit anyway: without the adapter, the statement would have committed, too.
      if (!transaction.failure && this.#connection.canCommit) await this.#commit(transaction, statement);
      else this.#abandon();
      // The call of the guard itself can fail, for example after SET ROLE. The statement was then never sent, and it
      // may have been the job's clean-up.
      if (transaction.failure && !transaction.guarded) this.#discardIfChanged(fences);
      throw error;
    }
    await this.#commit(transaction, statement);
    return result;
  }

  /**
   * Commits an implicit transaction. If that fails, and the statement's caller can't be told, `fenced` throws the error
   * later.
   */
  async #commit(transaction: Transaction, statement: Statement): Promise<void> {
    try {
      await transaction.run({ kind: "commit", send: () => this.#connection.send("COMMIT") });
      this.#ended();
    } catch (error) {
      this.#abandon();
      // A cursor that has delivered its last row ignores errors, so leave the error with the fences.
      if (statement.missesLateErrors) {
        for (const fence of transaction.fences) fence.unreported ??= error as Error;
      }
      throw error;
    }
  }

  /** Sends the job's ROLLBACK. */
  async #rollBack(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    try {
      const result = await statement.send();
      this.#ended();
      return result;
    } catch (error) {
      // If the session was terminated because of the fence, pretend that the rollback succeeded. Otherwise ORMs would
      // report its failure, and not the fence's error.
      const transaction = this.#transaction ?? new Transaction(this.#connection, fences);
      this.#abandon();
      if (await transaction.endedByFence(error)) return rolledBack();
      throw error;
    }
  }

  /** Wraps a statement, so that #busy is true while the server works on it. */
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

  /** Starts tracking a new transaction. It sends nothing. */
  #begin(fences: readonly Fence[], { implicit = false } = {}): Transaction {
    this.#transaction = new Transaction(this.#connection, fences, { implicit });
    for (const fence of fences) fence.participants.add(this);
    return this.#transaction;
  }

  /** Is called when the server has ended the transaction. After COMMIT AND CHAIN, it starts tracking the next one. */
  #ended(): void {
    const fences = this.#transaction?.fences;
    this.#forget();
    if (fences && this.#connection.status !== "I") this.#begin(fences);
  }

  /**
   * Schedules a rollback, but keeps the transaction as failed. So the job's statements are refused until the job ends
   * it, too.
   */
  #fail(error: Error): void {
    if (!this.#transaction) return;
    this.#transaction.failure ??= error;
    this.#needsRollback = true;
  }

  /** Schedules a rollback, and stops tracking the transaction. */
  #abandon(): void {
    this.#needsRollback = true;
    this.#forget();
  }

  #forget(): void {
    for (const fence of this.#transaction?.fences ?? []) fence.participants.delete(this);
    this.#transaction = undefined;
  }
}
