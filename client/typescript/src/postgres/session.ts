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

/** What pg returns for ROLLBACK. */
const rolledBack = () => ({ command: "ROLLBACK", rowCount: null, oid: null, rows: [], fields: [] });

/** Takes over the queries of one pooled client. It fences those of a job, and passes the others on. */
export class Session implements Participant {
  /** A client from before the first `fenced` counts as checked out until its release. */
  checkedOut = true;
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
  /** The statements whose callers are still waiting, oldest first. */
  readonly #unanswered = new Set<Statement>();
  #discarded = false;
  /** Whether pg's event `drain` is held back, because our queue is not empty yet. */
  #drained = false;

  constructor(pool: Pool, client: Client) {
    this.#pool = pool;
    this.#client = client;
    this.#connection = new Connection(client);

    const emit = client.emit.bind(client);
    client.emit = (event, ...args) => {
      if (event === "drain") this.#drained = this.#queued > 0;
      if (event === "drain" && this.#drained) return false;
      if (event === "end") this.#discarded = true;
      if (event === "error") this.#connection.broken ??= args[0];
      if (event !== "error" || this.#queued === 0) return emit(event, ...args);
      // pool.query would report this event, instead of the statement's error, which says whether the token is stale.
      void this.#queue.then(() => emit(event, ...args));
      return true;
    };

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

  get closingCursor(): Promise<void> | undefined {
    const [running] = this.#unanswered;
    return running?.closed ? running.answered : undefined;
  }

  /** The statements that the last user has not awaited. The fence may yet refuse one, so a checkout waits for them. */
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

  #discardIfChanged(fences: readonly Fence[]): void {
    if (fences.some((fence) => fence.hasChanged(this))) this.discard();
  }

  /** The client goes back to the pool. */
  release(): void {
    if (!this.checkedOut) return;
    this.checkedOut = false;
    this.handOver(undefined);
    if (this.#discarded) this.#client.end().catch(ignore);
  }

  /** The client is checked out in a context, or goes back to the pool. The next user's statements wait for this rollback. */
  handOver(context: readonly Fence[] | undefined): void {
    this.#owners = context?.filter((fence) => fence.pool === this.#pool) ?? [];
    const reset = () => {
      this.#emitWithin(undefined);
      if (!this.#transaction) return;
      // If the connection is closed, its transaction ends without the fence, too.
      if (this.reusable) this.#transaction.released();
      this.#abandon();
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

  /** Runs statements of the adapter's own, each in a transaction of its own. The result is false if the connection is dead. */
  async lend(use: (send: Send) => Promise<void>): Promise<boolean> {
    try {
      await this.#enqueue(async () => {
        if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
        return use(this.#connection.send);
      });
      return true;
    } catch (error) {
      if (!(error instanceof FencepostError)) this.discard(); // after query_timeout, the guard is still running
      if (this.#connection.endedBy(error)) return false;
      throw error;
    }
  }

  #query(config: unknown, values: unknown, callback: unknown): unknown {
    const context = fencesInScope();
    const fences = this.#fencesFor(context);
    if (fences.length === 0 && this.#queued === 0 && !this.#transaction) {
      this.#emitWithin(context);
      return this.#connection.query(config, values, callback);
    }
    const statement = statementOf(this.#connection, config, values, callback);
    if (changesSession(statement.text)) {
      for (const fence of fences) fence.uses(this);
    }
    const outcome = this.#enqueue(() => {
      if (statement.timedOut) return undefined;
      this.#emitWithin(context ?? fences);
      return within(context ?? fences, () => this.#run(statement, fences));
    });
    const answer = statement.answer(outcome);
    this.#unanswered.add(statement);
    void statement.answered?.then(() => this.#unanswered.delete(statement));
    return answer;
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

  /** A rollback follows the step's answer. A cursor that has failed blocks the connection until it is told so. */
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

  async #run(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#transaction;
    if (!transaction && fences.length === 0) return statement.send();
    if (!transaction && statement.kind !== "begin") {
      const continues = statement.kind === "commit" || statement.kind === "rollback" || !this.checkedOut;
      for (const fence of fences) fence.checkNotReleased(continues);
    }
    if (statement.kind === "rollback") return this.#rollBack(statement, fences);
    if (statement.kind === "unfenceable") {
      this.#discardIfChanged(fences); // it may have been the clean-up
      throw new FencepostError(UNFENCEABLE);
    }
    if (transaction) {
      if (!fences.every((fence) => transaction.fences.includes(fence))) throw new FencepostError(BEGAN_OUTSIDE);
      return this.#continue(transaction, statement);
    }
    if (await this.#connection.inTransaction()) throw new FencepostError(BEGAN_OUTSIDE);
    if (statement.kind === "other" && !mustRunBare(statement.text)) return this.#autoCommit(statement, fences);
    if (statement.kind !== "begin") return new Transaction(this.#connection, fences).run({ kind: "setting", send: () => statement.send() });
    return this.#start(statement, fences);
  }

  /** BEGIN is never refused, because Drizzle would then not release the client. The next statement is. */
  async #start(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    this.#begin(fences);
    try {
      return await statement.send();
    } catch (error) {
      // If only a setting after BEGIN has failed, the transaction stays, and the server refuses its statements.
      const begun = await this.#connection.inTransaction().catch(() => false);
      if (!begun) this.#abandon();
      for (const fence of fences) fence.check(); // a successor may have ended the session
      throw error;
    }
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
      if (statement.kind === "rollbackToSavepoint" && transaction.failure) return rolledBack();
      throw error;
    }
  }

  async #autoCommit(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    const transaction = this.#begin(fences, { implicit: true });
    statement.timeoutHint = TIMEOUT_HINT;
    let result: unknown;
    try {
      result = await transaction.run(this.#watched(statement));
    } catch (error) {
      // If only a type parser has failed, the statement stands, as it does without the fence.
      if (!transaction.failure && this.#connection.canCommit) await this.#commit(transaction, statement);
      else this.#abandon();
      // The guard's call has failed, as it can after SET ROLE. The statement may have been the clean-up.
      if (transaction.failure && !transaction.guarded) this.#discardIfChanged(fences);
      throw error;
    }
    await this.#commit(transaction, statement);
    return result;
  }

  async #commit(transaction: Transaction, statement: Statement): Promise<void> {
    try {
      await transaction.run({ kind: "commit", send: () => this.#connection.send("COMMIT") });
      this.#ended();
    } catch (error) {
      this.#abandon();
      if (statement.missesLateErrors) {
        for (const fence of transaction.fences) fence.unreported ??= error as Error;
      }
      throw error;
    }
  }

  async #rollBack(statement: Statement, fences: readonly Fence[]): Promise<unknown> {
    try {
      const result = await statement.send();
      this.#ended();
      return result;
    } catch (error) {
      // ORMs would report a failed rollback instead of the fence's error.
      const transaction = this.#transaction ?? new Transaction(this.#connection, fences);
      this.#abandon();
      if (await transaction.endedByFence(error)) return rolledBack();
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

  #begin(fences: readonly Fence[], { implicit = false } = {}): Transaction {
    this.#transaction = new Transaction(this.#connection, fences, { implicit });
    for (const fence of fences) fence.participants.add(this);
    return this.#transaction;
  }

  /** The server has ended the transaction. After COMMIT AND CHAIN, the next one has begun. */
  #ended(): void {
    const fences = this.#transaction?.fences;
    this.#forget();
    if (fences && this.#connection.status !== "I") this.#begin(fences);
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
