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

/** The signal aborts when the lease ends, or with the caller's signal. Its `aborted` and `throwIfAborted` read the clock. */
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
  /** The least token among the holders of a shared lease, when this one was granted. */
  readonly oldestToken: number;
  readonly #cluster: Cluster;
  readonly #keeper: Keeper;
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
    checkLastArgument("put", arguments.length, 3);
    checkOptions("put", options, OPTIONS.put, this.#cluster.settings.log);
    return (await Lease.#write(this.#cluster, [this], putCall(this, key, value, options), options)).version;
  }

  /** Deletes a key, and says whether it had a value. */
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

  /** @internal */
  static send<T extends object>(lease: Lease, call: Call<T>, options: Abortable = {}): Promise<T> {
    return Lease.#write(lease.#cluster, [lease], call, options);
  }

  /** @internal */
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

  static async #write<T extends object>(cluster: Cluster, leases: Lease[], call: Call<T>, { signal }: Abortable): Promise<T> {
    for (const lease of leases) lease.check();
    const write = cluster.call({ ...call, signals: [...leases.map((lease) => lease.#keeper.signal), signal] });
    for (const lease of leases) lease.#writes.add(write);
    try {
      return (await write).document;
    } catch (error) {
      const problem = error instanceof RefusedError ? error.problem : undefined;
      // A watermark can also be another lease's, on an open key.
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

export async function getLease(cluster: Cluster, name: string, signal?: AbortSignal): Promise<LeaseInfo | undefined> {
  try {
    const call = { method: "GET", path: `/v1/leases/${escape(name)}`, what: `get lease ${name}`, key: null } as const;
    return (await cluster.call<LeaseInfo>({ ...call, expect: "last_token", signals: [signal] })).document;
  } catch (error) {
    if (refusedAs(error, "not_found")) return undefined;
    throw error;
  }
}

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

/** Runs work under a lease, and releases it when the work and its writes have ended. */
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
    lease.check(); // the grant may have run out on its way
    keeper.listener = listener(lease, hooks, log);
    hooks.call("acquired", lease, acquisition.elapsedMs);
    signal.throwIfAborted();
    result = await inside(keeper, () => work(lease, signal));
  } catch (error) {
    const aborted = signal.aborted && isAbortError(error);
    await release();
    throw aborted ? signal.reason : error;
  }
  const lost = await release();
  if (lost) throw lost;
  return result;
}
