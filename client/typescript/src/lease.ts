import { acquire, type LeaseOptions } from "./acquire.js";
import type { Call, Cluster } from "./cluster.js";
import { RefusedError, warn } from "./errors.js";
import { Keeper } from "./keeper.js";
import { type Condition, deleteCall, type Operation, putCall, type PutOptions, txnCall, type Value } from "./keys.js";
import { Scope } from "./scope.js";
import type { TxnResult } from "./wire.js";

/** The signal aborts when the lease ends, or with the caller's signal. Its `aborted` and `throwIfAborted` read the clock. */
export type Work<T> = (lease: Lease, signal: AbortSignal) => T | Promise<T>;

export interface Abortable {
  signal?: AbortSignal | undefined;
}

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
    return (await this.#write(putCall(this, key, value, options), options)).version;
  }

  /** Deletes a key, and says whether it had a value. */
  async delete(key: string, options: Condition & Abortable = {}): Promise<boolean> {
    return (await this.#write(deleteCall(this, key, options), options)).deleted;
  }

  /** Applies all operations or none. */
  async txn(operations: readonly Operation[], options: Abortable = {}): Promise<TxnResult> {
    return this.#write(txnCall(this, operations), options);
  }

  async #write<T extends object>(call: Call<T>, { signal }: Abortable): Promise<T> {
    this.check();
    const write = this.#cluster.call({ ...call, signals: [this.#keeper.signal, signal] });
    this.#writes.add(write);
    try {
      return (await write).document;
    } catch (error) {
      const problem = error instanceof RefusedError ? error.problem : undefined;
      // A watermark can also be another lease's, on an open key.
      if (problem?.code === "stale_token" && problem.reason !== "below_watermark") throw this.#keeper.end(problem.reason, error);
      throw error;
    } finally {
      this.#writes.delete(write);
    }
  }
}

/** Acquires a lease. If the grant has run out on its way, it queues again for what is left of the wait. */
async function keep(cluster: Cluster, name: string, options: LeaseOptions): Promise<Keeper> {
  const began = performance.now();
  let { waitMs } = options;
  for (;;) {
    const keeper = new Keeper(cluster, await acquire(cluster, name, { ...options, waitMs }));
    waitMs = Math.ceil((options.waitMs ?? 0) - (performance.now() - began));
    if (!keeper.ended || waitMs <= 0) return keeper;
    warn("a lease had run out when it arrived, so the wait goes on", keeper.ended);
    await keeper.release();
  }
}

/** Runs work under a lease, and releases it when the work and its writes have ended. */
export async function hold<T>(cluster: Cluster, name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
  if (typeof work !== "function") throw new TypeError("the arguments are a name, options, and a function");
  const keeper = await keep(cluster, name, options);
  const scope = new Scope(keeper.signal, options.signal);
  const signal = keeper.checking(scope.signal);
  const writes = new Set<Promise<unknown>>();
  const release = async () => {
    if (writes.size > 0) await Promise.allSettled(writes);
    return keeper.release();
  };

  let result: T;
  try {
    signal.throwIfAborted(); // the grant may have run out on its way
    result = await work(new Lease(cluster, keeper, writes), signal);
  } catch (error) {
    // Node's own functions wrap the reason of a signal.
    const aborted = signal.aborted && error instanceof Error && error.name === "AbortError";
    await release();
    throw aborted ? signal.reason : error;
  }
  const lost = await release();
  if (lost) throw lost;
  return result;
}
