import type { LeaseOptions } from "./acquire.js";
import { Cluster } from "./cluster.js";
import { type Entry, get } from "./keys.js";
import { type Abortable, hold, type Work } from "./lease.js";
import { type Job, once, type OnceOptions, type OnceResult } from "./once.js";
import { type ClientOptions, settings } from "./settings.js";
import { watch, type WatchOptions } from "./watch.js";
import type { WatchEvent } from "./wire.js";

/** A client of one cluster. Share it. It needs no closing: while idle, it sends nothing and lets the process exit. */
export class Client {
  readonly #cluster: Cluster;

  constructor(options: ClientOptions = {}) {
    this.#cluster = new Cluster(settings(options));
  }

  /**
   * Acquires a lease, renews it while the work runs, and then releases it. It returns what the work returns.
   *
   * If the lease is lost, the work's signal aborts. Unless the work throws an error of its own, this then throws
   * a LeaseLostError, because the work may have overlapped with another holder's.
   */
  withLease<T>(name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
    return hold(this.#cluster, name, options, work);
  }

  /**
   * Like withLease, for a job that several machines start, and that is to run once in each period or for each value.
   * While it runs elsewhere, this waits, and takes over if that run fails. Runs are recorded in the key NAME/once.
   */
  once<T>(name: string, options: OnceOptions, job: Job<T>): Promise<OnceResult<T>> {
    return once(this.#cluster, name, options, job);
  }

  /** Reads a key. The result is undefined if it has no value. */
  get(key: string, { signal }: Abortable = {}): Promise<Entry | undefined> {
    return get(this.#cluster, key, signal);
  }

  /**
   * Yields events in order, and misses or repeats none. Once it has begun, it outlasts outages.
   * It throws a RefusedError with the code "compacted" if no node has the next events any more.
   */
  watch(options: WatchOptions = {}): AsyncGenerator<WatchEvent, void> {
    return watch(this.#cluster, options);
  }
}

let shared: Client | undefined;

/** Client.withLease, with a client that is configured by the environment. */
export async function withLease<T>(name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
  return (shared ??= new Client()).withLease(name, options, work);
}
