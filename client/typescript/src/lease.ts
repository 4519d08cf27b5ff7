// The Lease that the user's work receives, and `hold`, which acquires a lease, runs the work, and releases the lease.

import { Acquisition, type LeaseOptions } from "./acquire.js";
import type { Call, Cluster } from "./cluster.js";
import { describe, isAbortError, RefusedError, refusedAs } from "./errors.js";
import { HookQueue } from "./hooks.js";
import { Keeper, type Listener } from "./keeper.js";
import {
  type Condition,
  deleteCall,
  type Operation,
  putCall,
  type PutOptions,
  sharedTxnCall,
  txnCall,
  type Value,
} from "./keys.js";
import type { Log } from "./log.js";
import { inside } from "./nesting.js";
import { checkLastArgument, checkOptions, OPTIONS } from "./options.js";
import type { Renewer } from "./renewer.js";
import { escape, type Schemas, type TxnResult } from "./wire.js";

/**
 * The function that runs under a lease. Its signal aborts when the lease ends, or the caller's signal aborts. The
 * signal's `aborted` and `throwIfAborted` check the lease's deadline, so they work even in code that never yields.
 */
export type Work<T> = (lease: Lease, signal: AbortSignal) => T | Promise<T>;

export interface Abortable {
  signal?: AbortSignal | undefined;
}

/** One step of a transaction under several leases. Only a check needs no lease. */
export type LeaseOperation = (Operation & { lease: Lease }) | (Extract<Operation, { op: "check" }> & { lease?: undefined });

/** What the cluster knows of a lease: who holds it, and who waits. */
export type LeaseInfo = Schemas["Lease"];

/** A lease that was granted. Its writes carry its token, and throw a LeaseLostError once it has ended. */
export class Lease {
  readonly name: string;
  readonly holder: string;
  /** The fencing token, which is greater than that of any earlier holder. Hand it to whatever the work changes. */
  readonly token: number;
  /** The token issued before this one, or 0 if none is on record. */
  readonly previousToken: number;
  /** The lowest token among the holders of a shared lease, at the time of this grant. */
  readonly oldestToken: number;
  readonly #cluster: Cluster;
  readonly #keeper: Keeper;
  /** The lease's writes that are in flight. `hold` waits for them before it releases the lease. */
  readonly #writes: Set<Promise<unknown>>;

  /** @internal */
  constructor(cluster: Cluster, keeper: Keeper, writes: Set<Promise<unknown>>) {
    ({
      name: this.name,
      holder: this.holder,
      token: this.token,
      previous_token: this.previousToken,
      oldest_token: this.oldestToken,
    } = keeper.granted);
    this.#cluster = cluster;
    this.#keeper = keeper;
    this.#writes = writes;
  }

  /** Throws a LeaseLostError if the lease has ended. It only reads the clock, so call it often. */
  check(): void {
    this.#keeper.signal.throwIfAborted();
  }

  /** Writes a key, and returns its new version. */
  async put(key: string, value: Value, options: PutOptions & Abortable = {}): Promise<number> {
    // Refuse a surplus argument or a misspelt option, either of which could be a condition that would be ignored.
    checkLastArgument("put", arguments.length, 3);
    checkOptions("put", options, OPTIONS.put, this.#cluster.settings.log);
    return (await Lease.#write(this.#cluster, [this], putCall(this, key, value, options), options)).version;
  }

  /** Deletes a key, and reports whether it had a value. */
  async delete(key: string, options: Condition & Abortable = {}): Promise<boolean> {
    checkLastArgument("delete", arguments.length, 2);
    checkOptions("delete", options, OPTIONS.delete, this.#cluster.settings.log);
    return (await Lease.#write(this.#cluster, [this], deleteCall(this, key, options), options)).deleted;
  }

  /** Applies all operations or none. */
  async txn(operations: readonly Operation[], options: Abortable = {}): Promise<TxnResult> {
    checkLastArgument("txn", arguments.length, 2);
    checkTransaction(operations, options, this.#cluster.settings.log);
    if (operations.some((o) => "lease" in o && o.lease instanceof Lease && o.lease !== this)) {
      throw new TypeError("lease.txn writes under one lease; for several, use client.txn");
    }
    return Lease.#write(this.#cluster, [this], txnCall(this, operations), options);
  }

  /** @internal */
  static keeperOf(lease: Lease): Keeper {
    return lease.#keeper;
  }

  /** @internal Sends a write that the caller has built, under the lease. */
  static send<T extends object>(lease: Lease, call: Call<T>, options: Abortable = {}): Promise<T> {
    return Lease.#write(lease.#cluster, [lease], call, options);
  }

  /** @internal Implements Client.txn: a transaction in which each operation names its lease. */
  static async txn(cluster: Cluster, operations: readonly LeaseOperation[], options: Abortable): Promise<TxnResult> {
    checkTransaction(operations, options, cluster.settings.log);
    const leases = new Set<Lease>();
    for (const [i, { op, lease }] of operations.entries()) {
      if (lease instanceof Lease) leases.add(lease);
      else if (lease !== undefined || op !== "check")
        throw new TypeError(`txn: operation ${i} needs a lease that withLease gave you`);
    }
    if (leases.size === 0) throw new TypeError("txn: at least one operation needs a lease");
    return Lease.#write(cluster, [...leases], sharedTxnCall(operations), options);
  }

  /**
   * Sends a write under one or more leases. If the cluster refuses a lease's token as stale, this ends that lease as
   * lost, and throws its LeaseLostError.
   */
  static async #write<T extends object>(cluster: Cluster, leases: Lease[], call: Call<T>, { signal }: Abortable): Promise<T> {
    for (const lease of leases) lease.check();
    const write = cluster.call({ ...call, signals: [...leases.map((lease) => lease.#keeper.signal), signal] });
    for (const lease of leases) lease.#writes.add(write);
    try {
      return (await write).document;
    } catch (error) {
      // `problem` is the node's error document.
      const problem = error instanceof RefusedError ? error.problem : undefined;
      // Only "stale_token" shows that a lease has ended. With the reason "below_watermark", even that doesn't: on an
      // open key, another lease may have raised the watermark.
      if (problem?.code !== "stale_token" || problem.reason === "below_watermark") throw error;
      const stale = leases.length === 1 ? leases[0] : leases.find((lease) => lease.token === problem.token);
      throw stale ? stale.#keeper.end(problem.reason, error) : error;
    } finally {
      for (const lease of leases) lease.#writes.delete(write);
    }
  }
}

function checkTransaction(operations: readonly Operation[], options: Abortable, log: Log): void {
  checkOptions("txn", options, OPTIONS.txn, log);
  for (const operation of operations) checkOptions("an operation of txn", operation, OPTIONS.operation, log);
}

/** Implements Client.getLease. */
export async function getLease(cluster: Cluster, name: string, signal?: AbortSignal): Promise<LeaseInfo | undefined> {
  try {
    // A read needs no idempotency key (`key: null`). `expect` names a field that tells the answer from a proxy's.
    const call = { method: "GET", path: `/v1/leases/${escape(name)}`, what: `get lease ${name}`, key: null } as const;
    return (await cluster.call<LeaseInfo>({ ...call, expect: "last_token", signals: [signal] })).document;
  } catch (error) {
    if (refusedAs(error, "not_found")) return undefined;
    throw error;
  }
}

/** Returns the listener that passes a lease's events on to its hooks, and logs its loss. */
function listener(lease: Lease, hooks: HookQueue, log: Log): Listener {
  return {
    renewalFailed: (error) => hooks.call("renewalFailed", lease, error),
    lost: (error) => {
      log.warn(`lease lost: ${describe(error)}`);
      hooks.call("lost", lease, error);
    },
    released: () => hooks.call("released", lease),
  };
}

/**
 * Implements Client.withLease: it acquires a lease, runs the work, and releases the lease once the work and its writes
 * have finished.
 */
export async function hold<T>(renewer: Renewer, name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
  const { cluster } = renewer;
  const { log } = cluster.settings;
  const hooks = new HookQueue([cluster.settings.hooks, options.hooks], log);
  const acquisition = new Acquisition(cluster, name, options);
  const keeper = new Keeper(renewer, await acquisition.run(hooks));
  const signal = keeper.signalForWork(options.signal);
  const writes = new Set<Promise<unknown>>();
  const lease = new Lease(cluster, keeper, writes);
  const release = async () => {
    if (writes.size > 0) await Promise.allSettled(writes);
    return keeper.release();
  };

  let result: T;
  try {
    lease.check(); // the grant may have expired before it arrived
    keeper.listener = listener(lease, hooks, log);
    hooks.call("acquired", lease, acquisition.elapsedMs);
    signal.throwIfAborted();
    // `inside` records the lease in the async context, so that the client can warn if the work waits for it again.
    result = await inside(keeper, () => work(lease, signal));
  } catch (error) {
    // If the signal made the work throw an AbortError, throw the signal's reason instead, which says why.
    const aborted = signal.aborted && isAbortError(error);
    await release();
    throw aborted ? signal.reason : error;
  }
  const lost = await release();
  if (lost) throw lost;
  return result;
}
