import type { LeaseOptions } from "./acquire.js";
import { Cluster } from "./cluster.js";
import { type Entry, get, type KeyInfo, list, type ListOptions } from "./keys.js";
import { campaign, type LeadOptions } from "./lead.js";
import { type Abortable, getLease, hold, Lease, type LeaseInfo, type LeaseOperation, type Work } from "./lease.js";
import { mirror, type MirrorOptions } from "./mirror.js";
import { type Job, once, type OnceOptions, type OnceResult } from "./once.js";
import { checkHooks, checkLastArgument, checkOptions, OPTIONS, type OptionSet } from "./options.js";
import { Renewer } from "./renewer.js";
import { type ClientOptions, settings, warnOfClearText } from "./settings.js";
import type { MirrorView } from "./view.js";
import { watch, type WatchOptions } from "./watch.js";
import type { TxnResult, WatchEvent } from "./wire.js";

/** A counter that rereadEnvironment increments. A client compares it with the value at which it read its settings. */
let environment = 0;

/**
 * Makes each client that took its endpoints from the environment read the environment again before its next call. It is
 * for test fixtures.
 */
export function rereadEnvironment(): void {
  environment++;
}

/**
 * A client of one cluster. Share one client within a program. It needs no closing: while it is idle, it sends nothing
 * and lets the process exit.
 */
export class Client {
  readonly #options: ClientOptions;
  /**
   * The Renewer, which renews this client's leases and holds its Cluster, and the value of `environment` when the two
   * were created.
   */
  #connection: { renewer: Renewer; environment: number };

  constructor(options: ClientOptions = {}) {
    this.#options = options;
    this.#connection = this.#connect();
    warnOfClearText(this.#cluster.settings);
  }

  #connect() {
    return { renewer: new Renewer(new Cluster(settings(this.#options))), environment };
  }

  /** Returns the renewer. After rereadEnvironment, a client without endpoints of its own first creates a new one. */
  get #renewer(): Renewer {
    if (this.#connection.environment !== environment && !this.#options.endpoints) this.#connection = this.#connect();
    return this.#connection.renewer;
  }

  get #cluster(): Cluster {
    return this.#renewer.cluster;
  }

  /** Checks for misspelt options. `what` names the method in messages, and `set` lists the options that it takes. */
  #check(what: string, options: object, set: OptionSet): void {
    checkOptions(what, options, set, this.#cluster.settings.log);
  }

  /**
   * Acquires a lease, renews it while the work runs, and then releases it. It returns what the work returns.
   *
   * If the lease is lost, the work's signal aborts. Unless the work throws an error of its own, this then throws
   * a LeaseLostError, because the work may have overlapped with another holder's.
   */
  async withLease<T>(name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
    checkWork(work);
    this.#check("withLease", options, OPTIONS.withLease);
    checkHooks(options.hooks, this.#cluster.settings.log);
    return hold(this.#renewer, name, options, work);
  }

  /**
   * Like withLease, for a leader election among your processes. It waits for the lease without a time limit.
   *
   * After a lost lease, an outage, a rate limit, a proxy's 404 or the replacement of the cluster, it logs the cause,
   * and waits for the lease again. So the work can run many times, even after it has returned, but never twice
   * concurrently. Any other error is thrown to the caller, and so is an AggregateError that contains such an error.
   *
   * To stop, abort the option `signal`. The call then ends as withLease does, and never waits again.
   */
  async lead<T>(name: string, options: LeadOptions, work: Work<T>): Promise<T> {
    checkWork(work);
    this.#check("lead", options, OPTIONS.lead);
    checkHooks(options.hooks, this.#cluster.settings.log);
    return campaign(this.#renewer, name, options, work);
  }

  /**
   * Like withLease, for a job that several machines start, and that is to run only once: in each period (the option
   * `perMs`), or for each value of the option `for`, such as a date. While the job runs elsewhere, this waits, and
   * takes over if that run fails. Runs are recorded in the key NAME/once, or with `onceName` in NAME/once/ONCENAME.
   */
  async once<T>(name: string, options: OnceOptions, job: Job<T>): Promise<OnceResult<T>> {
    checkWork(job);
    this.#check("once", options, OPTIONS.once);
    checkHooks(options.hooks, this.#cluster.settings.log);
    return once(this.#renewer, name, options, job);
  }

  /** Reads a key. The result is undefined if it has no value. */
  async get(key: string, options: Abortable = {}): Promise<Entry | undefined> {
    this.#check("get", options, OPTIONS.read);
    return get(this.#cluster, key, options.signal);
  }

  /** Yields keys in order. It reads them page by page, so a long list is not a snapshot of one moment. */
  list(options: ListOptions & { values: true }): AsyncGenerator<Entry, void>;
  list(options?: ListOptions): AsyncGenerator<KeyInfo, void>;
  list(options: ListOptions = {}): AsyncGenerator<KeyInfo, void> {
    if (typeof options !== "object") throw new TypeError("list: the options must be an object; write { prefix: ... }");
    this.#check("list", options, OPTIONS.list);
    return list(this.#cluster, options);
  }

  /**
   * Reads who holds a lease, and who waits for it. The result is undefined if the cluster has no record of the lease. A
   * lease can have a record without being held, so check the field `held`, too.
   */
  async getLease(name: string, options: Abortable = {}): Promise<LeaseInfo | undefined> {
    this.#check("getLease", options, OPTIONS.read);
    return getLease(this.#cluster, name, options.signal);
  }

  /** Applies all operations or none, each under its own lease. It throws a LeaseLostError if one of the leases has ended. */
  async txn(operations: readonly LeaseOperation[], options: Abortable = {}): Promise<TxnResult> {
    // Refuse a third argument, which could be a misplaced condition that would be ignored.
    checkLastArgument("txn", arguments.length, 2);
    return Lease.txn(this.#cluster, operations, options);
  }

  /**
   * Yields events in order, without missing or repeating any. Once the watch has begun, it keeps retrying through
   * outages. It throws a RefusedError with the code "compacted" if no node has the next events any more.
   */
  watch(options: WatchOptions = {}): AsyncGenerator<WatchEvent, void> {
    this.#check("watch", options, OPTIONS.watch);
    return watch(this.#cluster, options);
  }

  /**
   * Yields a view of the keys and leases under a prefix, and another after each change. Every view is a state that the
   * cluster has had, and a slow loop skips to the newest. To stop, leave the loop, or abort the option `signal`.
   *
   * It keeps retrying through outages, also before the first view. When it loses its connection, it yields the last view
   * with `current` false. It does that, too, before it throws a RefusedError for a refusal that no retry can cure.
   */
  mirror(prefix: string, options: MirrorOptions = {}): AsyncGenerator<MirrorView, void> {
    this.#check("mirror", options, OPTIONS.mirror);
    return mirror(this.#cluster, prefix, options);
  }
}

function checkWork(work: unknown): void {
  if (typeof work !== "function") throw new TypeError("the arguments are a name, options, and a function");
}

/** The client of the two functions below. It is created at their first use. */
let shared: Client | undefined;

/** Client.withLease, with a client that is configured by the environment. */
export async function withLease<T>(name: string, options: LeaseOptions, work: Work<T>): Promise<T> {
  return (shared ??= new Client()).withLease(name, options, work);
}

/** Client.lead, with a client that is configured by the environment. */
export async function lead<T>(name: string, options: LeadOptions, work: Work<T>): Promise<T> {
  return (shared ??= new Client()).lead(name, options, work);
}
