import { AsyncLocalStorage } from "node:async_hooks";
import { describe, FencepostError, GuardSetupError, StaleTokenError } from "../errors.js";
import type { Keeper } from "../keeper.js";
import type { KeeperRef } from "../keeperref.js";
import { refusal } from "../refusal.js";
import { Scope } from "../scope.js";
import { backoffMs, type Signal, sleep } from "../time.js";
import { type Client, ignore, type Send, senderOf, sqlstate } from "./driver.js";
import { Guard } from "./guard.js";

/** A pool of pg clients. */
export interface Pool {
  /** Whether the library releases the clients, and not the program. Then a release right after BEGIN is no way to roll back. */
  readonly releasesByItself?: boolean;
  /** How many clients are checked out. */
  inUse(): number;
  /** How many clients are idle, and not promised to a waiter. */
  spare(): number;
  /** Lends a connection that is in no transaction. The result is false if the connection turns out to be dead. */
  borrow(use: (send: Send) => Promise<void>): Promise<boolean>;
  /** Opens a connection beside the pool. */
  connectApart(): Promise<Client>;
  /** Runs the program's set-up on such a connection, which may choose the role or the schema. */
  setUp?(client: Client): Promise<void>;
}

/** A pooled connection that a job has used. */
export interface Participant {
  readonly reusable: boolean;
  /** If the job has closed a cursor that has not committed yet, this resolves when it has. */
  readonly closingCursor: Promise<void> | undefined;
  fenceClosed(): Promise<void>;
  discard(): void;
}

const SERIALIZATION_FAILURE = "40001";
const MAX_ATTEMPTS = 10;
const PROBE_MS = 30_000;
const CLOSE_CURSORS_MS = 30_000;
const RELEASED =
  "the fence rolled this transaction back when its client went back to the pool, and each later statement that succeeded has committed; " +
  "keep one client from BEGIN to COMMIT";

/** The fences of code that has left them on purpose. */
export const UNFENCED: readonly Fence[] = [];

const scopes = new AsyncLocalStorage<readonly Fence[] | undefined>();

/** The calls of `fenced` that the running code is in, or was started in. */
export function fencesInScope(): readonly Fence[] | undefined {
  return scopes.getStore();
}

export function within<T>(fences: readonly Fence[] | undefined, work: () => T): T {
  return scopes.run(fences, work);
}

/**
 * One call of `fenced`: a lease, and the resources that it guards on one pool.
 * It stays in the context of all that the job has started, to refuse that. So it must keep nothing of the job.
 */
export class Fence {
  /** The connections with a transaction that it has to end. */
  readonly participants = new Set<Participant>();
  /** A failure that the job could not be told of. */
  unreported: Error | undefined;
  readonly #pool: WeakRef<Pool>;
  readonly #lease: KeeperRef;
  readonly #guards: Guard[];
  readonly #used = new Set<Participant>();
  #closed = false;
  /** Whether the job has released a client in a transaction, which was therefore rolled back. */
  #releasedInTransaction = false;
  /** Whether the job has sent BEGIN to the pool, and so takes its later statements for a transaction. */
  #beganOnPool = false;

  constructor(keeper: Keeper, pool: Pool, resources: string[]) {
    const { name, token, slots } = keeper.granted;
    if (slots > 1) throw new TypeError(`fenced: lease ${name} has ${slots} slots, but the SQL guard needs an exclusive lease`);
    this.#pool = new WeakRef(pool);
    this.#lease = keeper.ref;
    this.#guards = resources.map((resource) => new Guard(resource, name, token));
  }

  /** It is undefined once the pool and all its clients are garbage, so that nothing is left to refuse. */
  get pool(): Pool | undefined {
    return this.#pool.deref();
  }

  /** Aborts when the lease ends. */
  get #signal(): Signal {
    return this.#lease.keeper?.signal ?? AbortSignal.abort(this.#lease.loss());
  }

  /** Whether this is a later run of the same job, as when each run schedules the next. */
  succeeds(other: Fence): boolean {
    return other.#closed && other.pool === this.pool && other.#lease.name === this.#lease.name;
  }

  /** Locks out former holders. The caller may hold the pool's last client, so this never waits for one. */
  async open(pool: Pool): Promise<void> {
    this.check();
    const inUse = pool.inUse() > 0;
    const raiseAll = async (send: Send) => {
      for (const guard of this.#guards) {
        if (inUse) await guard.checkNotRaising(send);
        await this.#raise(guard, send);
      }
    };
    const mayBorrow = !inUse || pool.spare() > 0;
    const raised = mayBorrow && (await pool.borrow(raiseAll));
    if (!raised) await this.#apart(pool, raiseAll);
    this.check();
  }

  async #raise(guard: Guard, send: Send): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await guard.raise(send);
      } catch (error) {
        if (sqlstate(error) !== SERIALIZATION_FAILURE || attempt >= MAX_ATTEMPTS) throw this.#translate(error);
      }
      await sleep(backoffMs(attempt), this.#signal);
      this.check();
    }
  }

  /** Uses a connection beside the pool, and closes it, at the latest when the signal aborts. */
  async #apart(pool: Pool, use: (send: Send) => Promise<void>, signal?: Signal): Promise<void> {
    const client = await pool.connectApart();
    client.on("error", ignore);
    const close = () => void client.end().catch(ignore);
    signal?.addEventListener("abort", close);
    try {
      signal?.throwIfAborted();
      await pool.setUp?.(client);
      await use(senderOf(client.query.bind(client)));
    } finally {
      signal?.removeEventListener("abort", close);
      close();
    }
  }

  /** Calls the guard in an open transaction, or in one that it begins. */
  async guard(send: Send, begin: boolean): Promise<void> {
    const calls = this.#guards.map((guard) => guard.text).join("; ");
    try {
      await send(begin ? `BEGIN; ${calls}` : calls);
    } catch (error) {
      throw this.#translate(error);
    }
  }

  /** Notes a connection on which the job may leave settings or locks. */
  uses(participant: Participant): void {
    if (this.#used.has(participant)) return;
    this.forgetClosedConnections();
    this.#used.add(participant);
  }

  /** They keep their pool. The open ones must stay, because a late clean-up may yet be refused. */
  forgetClosedConnections(): void {
    for (const participant of this.#used) {
      if (!participant.reusable) this.#used.delete(participant);
    }
  }

  hasChanged(participant: Participant): boolean {
    return this.#used.has(participant);
  }

  /** What is refused may be the job's clean-up, so nobody else may get its connections. */
  #discardConnections(): void {
    for (const participant of this.#used) participant.discard();
    this.#used.clear();
  }

  /** Throws unless the job may still use the database. Each error is new, because knex adds to its message. */
  check(): void {
    const lost = this.#lease.loss();
    if (lost || this.#closed) this.#discardConnections();
    if (lost) throw lost;
    if (this.#closed) {
      const { name } = this.#lease;
      throw new FencepostError(`the fenced work of lease ${name} has ended, but this task or connection began in it; await it there`);
    }
  }

  /** Notes that the job has released a client in a transaction. */
  released({ justBegun }: { justBegun: boolean }): void {
    this.#releasedInTransaction = true;
    if (justBegun && this.pool?.releasesByItself) this.#beganOnPool = true;
  }

  /** For a statement that finds no transaction. `continues` says that it expects one. */
  checkNotReleased(continues: boolean): void {
    const refused = continues ? this.#releasedInTransaction : this.#beganOnPool;
    if (!refused) return;
    this.#discardConnections();
    throw new FencepostError(RELEASED);
  }

  /** Like #translate, for a statement of the job. That may have called the guard with another lease's token. */
  explain(error: unknown): unknown {
    const ofThisToken = describe(error).startsWith(`stale_token: token ${this.#lease.token} `);
    return refusal(error) === "stale_token" && !ofThisToken ? error : this.#translate(error);
  }

  /** Turns the server's refusal into our error, and leaves other errors alone. If the token is stale, it ends the lease. */
  #translate(error: unknown): unknown {
    const reason = error instanceof FencepostError ? undefined : refusal(error);
    if (!reason) return error;
    if (reason !== "stale_token") return new GuardSetupError(describe(error), reason, error);
    const { name, token } = this.#lease;
    this.#discardConnections();
    this.#lease.end(reason, error);
    return new StaleTokenError(name, token, error);
  }

  /** After a session has ended, this asks the guard whether a successor is the cause. If so, the lease ends. */
  async probe(): Promise<void> {
    const { pool } = this;
    if (!pool) return;
    const limit = new Scope(this.#signal).timeout(PROBE_MS);
    if (limit.signal.aborted) return;
    const over = new Promise<void>((resolve) => limit.signal.addEventListener("abort", resolve));
    // It sends no COMMIT, so that it changes nothing.
    const asked = within(undefined, () => this.#apart(pool, (send) => this.guard(send, true), limit.signal));
    await Promise.race([asked.catch(ignore), over]);
    limit.abort();
  }

  /** Refuses all further statements, and rolls back the transactions that are still open. It returns what the job has missed. */
  async close(): Promise<Error | undefined> {
    // A statement that the job has just issued is a few promises away from its transaction.
    await new Promise((resolve) => process.nextTick(resolve));
    if (this.participants.size > 0) await this.#awaitClosedCursors();
    this.#closed = true;
    await Promise.all([...this.participants].map((participant) => participant.fenceClosed()));
    const { unreported } = this;
    this.unreported = undefined;
    return unreported;
  }

  /** A loop that leaves a stream early has nothing to await. The stream closes its cursor a few events later. */
  async #awaitClosedCursors(): Promise<void> {
    await sleep(0, undefined);
    const closing = [...this.participants].flatMap((participant) => participant.closingCursor ?? []);
    const waiting = new Scope(this.#signal);
    const closed = await Promise.race([Promise.all(closing), sleep(CLOSE_CURSORS_MS, waiting.signal)]);
    waiting.abort();
    if (closed) return;
    this.unreported ??= new FencepostError("the fence rolls back a cursor that was still closing when the job ended; await its close in the job");
  }
}
