// A Fence is the state of one call of `fenced` (../pg.ts), and "the job" is the work passed to that call. An
// AsyncLocalStorage carries the fences to all code that the job starts. For each statement, the Session of the pg
// client (session.ts) asks them whether the job may continue, and has them call the SQL guard.

import { AsyncLocalStorage } from "node:async_hooks";
import { describe, FencepostError, GuardSetupError, StaleTokenError } from "../errors.js";
import type { Keeper } from "../keeper.js";
import type { KeeperRef } from "../keeperref.js";
import { refusal } from "../refusal.js";
import { Scope } from "../scope.js";
import { backoffMs, type Signal, sleep } from "../time.js";
import { type Client, ignore, type Send, senderOf, sqlstate } from "./driver.js";
import { Guard } from "./guard.js";

/** What a fence needs from a pool of pg clients. pools.ts implements it for pg.Pool and for knex. */
export interface Pool {
  /**
   * Whether a library such as knex releases the clients, and not the program. A release right after BEGIN then means
   * that the job sent BEGIN as a single query, and not that it wanted a rollback.
   */
  readonly releasesByItself?: boolean;
  /** How many clients are checked out. */
  inUse(): number;
  /** How many clients are idle, and not promised to a waiter. */
  spare(): number;
  /**
   * Calls `use` with a pooled connection that is in no transaction. It returns false if the connection turns out to be
   * dead.
   */
  borrow(use: (send: Send) => Promise<void>): Promise<boolean>;
  /** Opens a separate connection, which doesn't belong to the pool. */
  connectApart(): Promise<Client>;
  /**
   * Runs the program's set-up for new connections on a separate connection. That set-up may choose the role or the
   * schema.
   */
  setUp?(client: Client): Promise<void>;
}

/** A pooled connection that a job has used. Session implements it. */
export interface Participant {
  /** Whether the pool may hand the connection out again. */
  readonly reusable: boolean;
  /** If the job has closed a cursor whose transaction has not committed yet, this resolves when it has. */
  readonly closingCursor: Promise<void> | undefined;
  /** Rolls back the job's open transaction, because the fence has been closed. */
  fenceClosed(): Promise<void>;
  /** Closes the connection as soon as nobody has it checked out. */
  discard(): void;
}

const SERIALIZATION_FAILURE = "40001";
/** How many times raising a watermark is tried, if it fails with serialization failures. */
const MAX_ATTEMPTS = 10;
/** The timeout of Fence.probe. */
const PROBE_MS = 30_000;
/** How long the end of a job waits for the cursors that are still closing. */
const CLOSE_CURSORS_MS = 30_000;
const RELEASED =
  "the fence rolled this transaction back when its client went back to the pool, and each later statement that succeeded has committed; " +
  "keep one client from BEGIN to COMMIT";

/**
 * The list of fences inside `unfenced`. A query normally also gets the fences within which its client was checked out,
 * even if its own list is undefined. With this list, it gets none.
 */
export const UNFENCED: readonly Fence[] = [];

const scopes = new AsyncLocalStorage<readonly Fence[] | undefined>();

/** Returns the fences of the running code: one for each call of `fenced` that it runs in, or was started in. */
export function fencesInScope(): readonly Fence[] | undefined {
  return scopes.getStore();
}

/** Runs work in an async context that has exactly these fences. */
export function within<T>(fences: readonly Fence[] | undefined, work: () => T): T {
  return scopes.run(fences, work);
}

/**
 * One call of `fenced`: a lease, and the resources that it guards on one pool.
 *
 * After the call, the fence stays in the async context of all tasks that the job has started, so that it can refuse
 * their statements. It must therefore keep none of the job's objects in memory.
 */
export class Fence {
  /** The connections on which the job has an open transaction. `close` rolls those back. */
  readonly participants = new Set<Participant>();
  /** An error that could not be delivered to the job. `fenced` throws it at the end. */
  unreported: Error | undefined;
  readonly #pool: WeakRef<Pool>;
  /** The lease, by a reference that drops its keeper when it ends. loss() then returns the error that says why. */
  readonly #lease: KeeperRef;
  readonly #guards: Guard[];
  /**
   * The connections on which the job may have left settings or locks that outlast a transaction. The job's "clean-up"
   * is its statements that undo those, such as RESET. If they are refused, the connections must be discarded.
   */
  readonly #used = new Set<Participant>();
  #closed = false;
  /** Whether the job has released a client in a transaction, which was therefore rolled back. */
  #releasedInTransaction = false;
  /**
   * Whether the job has sent BEGIN as a single query to the pool. It then wrongly assumes that its later statements are
   * in a transaction.
   */
  #beganOnPool = false;

  constructor(keeper: Keeper, pool: Pool, resources: string[]) {
    const { name, token, slots } = keeper.granted;
    if (slots > 1) throw new TypeError(`fenced: lease ${name} has ${slots} slots, but the SQL guard needs an exclusive lease`);
    this.#pool = new WeakRef(pool);
    this.#lease = keeper.ref;
    this.#guards = resources.map((resource) => new Guard(resource, name, token));
  }

  /**
   * The pool. It is undefined once the pool and its clients have been garbage-collected, when there is nothing left to
   * refuse.
   */
  get pool(): Pool | undefined {
    return this.#pool.deref();
  }

  /** Aborts when the lease ends. */
  get #signal(): Signal {
    return this.#lease.keeper?.signal ?? AbortSignal.abort(this.#lease.loss());
  }

  /** Reports whether this fence is a later run of the same job as `other`, as when each run schedules the next. */
  succeeds(other: Fence): boolean {
    return other.#closed && other.pool === this.pool && other.#lease.name === this.#lease.name;
  }

  /**
   * Locks out former holders, by raising the watermark of each resource. The caller may hold the pool's last client, so
   * this never waits for one to be released: it opens a separate connection instead.
   */
  async open(pool: Pool): Promise<void> {
    this.check();
    const inUse = pool.inUse() > 0;
    const raiseAll = async (send: Send) => {
      for (const guard of this.#guards) {
        // If a checked-out client has an open transaction that is raising this watermark, throw instead of waiting for
        // it.
        if (inUse) await guard.checkNotRaising(send);
        await this.#raise(guard, send);
      }
    };
    // Borrow from the pool only if that needs no release: no client is checked out, or one is idle.
    const mayBorrow = !inUse || pool.spare() > 0;
    const raised = mayBorrow && (await pool.borrow(raiseAll));
    if (!raised) await this.#apart(pool, raiseAll);
    this.check();
  }

  /** Raises one watermark, and retries after serialization failures. */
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

  /** Calls `use` with a separate connection. It closes the connection afterwards, or as soon as the signal aborts. */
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

  /**
   * Calls the guard for each resource, in the open transaction. If `begin` is true, it sends BEGIN first, in the same
   * query.
   */
  async guard(send: Send, begin: boolean): Promise<void> {
    const calls = this.#guards.map((guard) => guard.text).join("; ");
    try {
      await send(begin ? `BEGIN; ${calls}` : calls);
    } catch (error) {
      throw this.#translate(error);
    }
  }

  /** Records a connection on which the job may leave settings or locks. */
  uses(participant: Participant): void {
    if (this.#used.has(participant)) return;
    this.forgetClosedConnections();
    this.#used.add(participant);
  }

  /**
   * Drops the closed connections from #used, because they would keep their pool in memory. Open ones must stay: they
   * have to be discarded if the job's clean-up is refused later.
   */
  forgetClosedConnections(): void {
    for (const participant of this.#used) {
      if (!participant.reusable) this.#used.delete(participant);
    }
  }

  /** Reports whether the job may have left settings or locks on this connection. */
  hasChanged(participant: Participant): boolean {
    return this.#used.has(participant);
  }

  /**
   * Discards the connections on which the job may have left settings or locks. It is called when a statement is
   * refused. That statement may have been the job's clean-up, so nobody else may get those connections.
   */
  #discardConnections(): void {
    for (const participant of this.#used) participant.discard();
    this.#used.clear();
  }

  /**
   * Throws if the lease has ended or the fence is closed. It creates a new error each time, because knex modifies the
   * messages of errors.
   */
  check(): void {
    const lost = this.#lease.loss();
    if (lost || this.#closed) this.#discardConnections();
    if (lost) throw lost;
    if (this.#closed) {
      const { name } = this.#lease;
      throw new FencepostError(`the fenced work of lease ${name} has ended, but this task or connection began in it; await it there`);
    }
  }

  /**
   * Records that the job has released a client in a transaction. `justBegun` means that the guard had not been called
   * in it yet.
   */
  released({ justBegun }: { justBegun: boolean }): void {
    this.#releasedInTransaction = true;
    if (justBegun && this.pool?.releasesByItself) this.#beganOnPool = true;
  }

  /**
   * Is called for a statement that finds no open transaction. It throws if the job seems to believe that it is still in
   * a transaction, which in fact was rolled back when its client was released.
   *
   * `continues` is true for a COMMIT, a ROLLBACK, or a statement on a released client. Those are refused after any such
   * rollback. Other statements are refused only if the job has sent BEGIN as a single query to the pool.
   */
  checkNotReleased(continues: boolean): void {
    const refused = continues ? this.#releasedInTransaction : this.#beganOnPool;
    if (!refused) return;
    this.#discardConnections();
    throw new FencepostError(RELEASED);
  }

  /**
   * Takes the error of one of the job's statements, and turns a refusal by the guard into fencepost's own error. The
   * statement may have called the guard itself, with another lease's token. So a stale-token error that doesn't name
   * this fence's token is returned unchanged.
   */
  explain(error: unknown): unknown {
    const ofThisToken = describe(error).startsWith(`stale_token: token ${this.#lease.token} `);
    return refusal(error) === "stale_token" && !ofThisToken ? error : this.#translate(error);
  }

  /**
   * Turns a refusal by the guard into a StaleTokenError or GuardSetupError, and returns other errors unchanged. If the
   * token is stale, it also ends the lease.
   */
  #translate(error: unknown): unknown {
    // `refusal` returns the guard's reason, such as "stale_token", or undefined for any other error.
    const reason = error instanceof FencepostError ? undefined : refusal(error);
    if (!reason) return error;
    if (reason !== "stale_token") return new GuardSetupError(describe(error), reason, error);
    const { name, token } = this.#lease;
    this.#discardConnections();
    this.#lease.end(reason, error);
    return new StaleTokenError(name, token, error);
  }

  /**
   * After a database session has been terminated, finds out whether a newer holder of the lease did that. It calls the
   * guard on a separate connection, which ends the lease if the token is stale.
   */
  async probe(): Promise<void> {
    const { pool } = this;
    if (!pool) return;
    const limit = new Scope(this.#signal).timeout(PROBE_MS);
    if (limit.signal.aborted) return;
    const over = new Promise<void>((resolve) => limit.signal.addEventListener("abort", resolve));
    // Outside all fences, send BEGIN (`true`) and the guard. No COMMIT is sent, so the probe changes nothing.
    const asked = within(undefined, () => this.#apart(pool, (send) => this.guard(send, true), limit.signal));
    await Promise.race([asked.catch(ignore), over]);
    limit.abort();
  }

  /**
   * Refuses all further statements, and rolls back the transactions that are still open. It returns an error that could
   * not be delivered to the job, if there is one.
   */
  async close(): Promise<Error | undefined> {
    // A statement that the job has just issued reaches its transaction only after a few promises. Let those run first.
    await new Promise((resolve) => process.nextTick(resolve));
    if (this.participants.size > 0) await this.#awaitClosedCursors();
    this.#closed = true;
    await Promise.all([...this.participants].map((participant) => participant.fenceClosed()));
    const { unreported } = this;
    this.unreported = undefined;
    return unreported;
  }

  /**
   * Waits for the cursors that the job has closed to commit. A job that breaks out of a loop over a stream can't await
   * that itself, because the stream closes its cursor a few events later.
   */
  async #awaitClosedCursors(): Promise<void> {
    await sleep(0, undefined);
    const closing = [...this.participants].flatMap((participant) => participant.closingCursor ?? []);
    const waiting = new Scope(this.#signal);
    const closed = await Promise.race([Promise.all(closing), sleep(CLOSE_CURSORS_MS, waiting.signal)]);
    waiting.abort();
    // `closed` is an array if the cursors have finished, and undefined if the sleep ended first.
    if (closed) return;
    this.unreported ??= new FencepostError("the fence rolls back a cursor that was still closing when the job ended; await its close in the job");
  }
}
