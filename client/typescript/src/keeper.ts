import { setMaxListeners } from "node:events";
import { CLEANUP_MS, type Grant, release } from "./acquire.js";
import type { Causes } from "./causes.js";
import { LeaseLostError, lossOf } from "./errors.js";
import { KeeperRef } from "./keeperref.js";
import type { Renewer } from "./renewer.js";
import { Scope } from "./scope.js";
import { Term } from "./term.js";
import { type Signal, Stopwatch } from "./time.js";
import type { Schemas } from "./wire.js";

/** Is notified of the events of a lease. Exactly one of `lost` and `released` is called. */
export interface Listener {
  renewalFailed(error: Error): void;
  lost(error: LeaseLostError): void;
  released(): void;
}

/**
 * The signal that aborts when a lease ends. Reading `aborted` or `reason` checks the lease's deadline, so the signal is
 * right even if no timer has run.
 */
class Life extends Scope {
  constructor(readonly keeper: Keeper) {
    super();
  }

  override get aborted(): boolean {
    return this.keeper.ended !== undefined;
  }

  override get reason(): unknown {
    return this.keeper.ended;
  }
}

const held = new Set<Keeper>();

/** Returns the keepers of the leases that this process holds, through any client. */
export function heldLeases(): Keeper[] {
  return [...held];
}

/**
 * Holds the state of one granted lease, and has the Renewer renew it until it is released or lost. Once the lease has
 * ended, no late renewal revives it (C7).
 */
export class Keeper {
  /** The cluster's answer to the acquire. */
  readonly granted: Schemas["Acquired"];
  /** Tracks the lease's deadline, and when the next renewal is due. */
  readonly term: Term;
  /** Aborts with a LeaseLostError when the lease ends. */
  readonly signal: Signal;
  /** A reference that async contexts can store without keeping this keeper in memory after the lease has ended. */
  readonly ref: KeeperRef;
  listener: Listener | undefined;
  readonly #renewer: Renewer;
  /** The id of the cluster that granted the lease. */
  readonly #clusterId: string | undefined;
  /** The same object as `signal`, with the type that lets the keeper abort it. */
  readonly #life = new Life(this);
  #ended: LeaseLostError | undefined;
  /**
   * The error of the latest renewal, if it failed, and the recent failures of the lease's batch. If the deadline passes,
   * they become the cause of the loss and its text.
   */
  #failed: { error: Error; causes: Causes | undefined } | undefined;

  constructor(renewer: Renewer, { document, sent, clusterId }: Grant) {
    this.#clusterId = clusterId;
    this.#renewer = renewer;
    this.granted = document;
    this.term = new Term(document, sent);
    this.signal = this.#life;
    this.ref = new KeeperRef(this);
    held.add(this);
    renewer.add(this);
  }

  /** The endpoints with which the lease's client was configured. */
  get endpoints(): string[] {
    return this.#renewer.cluster.settings.endpoints;
  }

  /**
   * Why the lease has ended, or undefined while it is held. Reading it ends the lease if the deadline has passed,
   * because no timer can do that while the event loop is blocked.
   */
  get ended(): LeaseLostError | undefined {
    // The negated comparison also ends the lease if leftMs is NaN.
    if (!this.#ended && !(this.term.leftMs > 0)) this.end("deadline", this.#failed?.error, this.#failed?.causes?.text || undefined);
    return this.#ended;
  }

  /**
   * Returns the AbortSignal that is passed to the work. It aborts when the lease ends, or the caller's signal aborts.
   * Its `aborted`, `reason` and `throwIfAborted` first check the lease's deadline.
   */
  signalForWork(caller: AbortSignal | undefined): AbortSignal {
    const controller = new AbortController();
    const { signal } = controller;
    // 0 means no limit, so Node doesn't warn if the work adds many listeners.
    setMaxListeners(0, signal);
    const scope = new Scope(this.signal, caller);
    if (scope.aborted) controller.abort(scope.reason);
    scope.addEventListener("abort", () => controller.abort(scope.reason));

    // Returns a getter that first checks the deadline, and then reads the AbortSignal's real property.
    const read = (property: string) => (): unknown => {
      // Reading `ended` aborts the signal if the deadline has passed.
      void this.ended;
      return Reflect.get(AbortSignal.prototype, property, signal);
    };
    const throwIfAborted = () => {
      if (signal.aborted) throw signal.reason;
    };
    return Object.defineProperties(signal, {
      aborted: { get: read("aborted") },
      reason: { get: read("reason") },
      throwIfAborted: { value: throwIfAborted },
    });
  }

  /**
   * Reports whether an answer is from another cluster than the grant was. A new cluster may have issued the same token
   * to another holder.
   */
  isFromOtherCluster(clusterId: string | undefined): boolean {
    return Boolean(clusterId && this.#clusterId && clusterId !== this.#clusterId);
  }

  /** Records a successful renewal: the cluster holds the lease for `ms` from the start of the stopwatch `sent`. */
  extend(ms: number, sent = new Stopwatch()): void {
    if (this.ended) return;
    this.term.extend(ms, sent);
    this.#failed = undefined;
  }

  renewalFailed(error: Error, causes?: Causes): void {
    if (this.#ended) return;
    this.#failed = { error, causes };
    this.listener?.renewalFailed(error);
  }

  /**
   * Ends the lease as lost, unless it has ended already, and returns the error that says why it ended. It aborts the
   * work's signal before it notifies the listener, because a logger or a hook may be slow.
   */
  end(reason: string, cause?: unknown, detail?: string): LeaseLostError {
    if (this.#ended) return this.#ended;
    const loss = lossOf(this.granted.name, this.granted.token, reason, cause, detail);
    // #stop runs the work's abort listeners. If one of them calls process.exit, the "exit" handler still reports the
    // loss.
    const report = () => this.listener?.lost(loss);
    process.on("exit", report);
    this.#stop(loss);
    process.off("exit", report);
    report();
    return loss;
  }

  /**
   * Releases the lease. If it turns out that the lease was lost before, it returns that error instead of throwing it. A
   * failed request is only logged.
   */
  async release(): Promise<LeaseLostError | undefined> {
    const { cluster } = this.#renewer;
    const { name, token } = this.granted;
    const lost = this.ended;
    if (lost) {
      // After the deadline, release with a patience of 0: the cluster is probably unreachable, and the lease is about
      // to expire there.
      if (lost.reason === "deadline") await release(cluster, this.granted, 0).catch(() => undefined);
      // If a database has refused the token, the cluster may still count us as the holder. So release as usual, with
      // retries for CLEANUP_MS.
      if (lost.reason === "stale_token") await release(cluster, this.granted, CLEANUP_MS).catch(() => undefined);
      return lost;
    }
    // A release also aborts the signal with a LeaseLostError, so that later uses of the lease throw.
    this.#stop(new LeaseLostError(name, token, "released"));
    try {
      const released = await release(cluster, this.granted, CLEANUP_MS);
      // `released` is false if the token no longer held the lease. If the deadline has not passed yet, the lease can't
      // just have expired during the release, so count it as lost during the work.
      if (!released && this.term.leftMs > 0) {
        const loss = new LeaseLostError(name, token, "ended");
        this.listener?.lost(loss);
        return loss;
      }
    } catch (error) {
      cluster.settings.log.notice("could not release a lease, so it is held until its TTL ends", error);
    }
    this.listener?.released();
    return undefined;
  }

  /** Marks the lease as ended, stops its renewals, and aborts its signal. */
  #stop(reason: LeaseLostError): void {
    this.#ended = reason;
    held.delete(this);
    this.#renewer.remove(this);
    this.#life.abort(reason);
    this.ref.clear(reason);
  }
}
