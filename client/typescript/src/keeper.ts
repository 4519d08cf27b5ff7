import { setMaxListeners } from "node:events";
import { CLEANUP_MS, type Grant, release } from "./acquire.js";
import { LeaseLostError, lossOf } from "./errors.js";
import { KeeperRef } from "./keeperref.js";
import type { Renewer } from "./renewer.js";
import { Scope } from "./scope.js";
import { Term } from "./term.js";
import { type Signal, Stopwatch } from "./time.js";
import type { Schemas } from "./wire.js";

/** Is told what happens to a lease. It gets exactly one of `lost` and `released`. */
export interface Listener {
  renewalFailed(error: Error): void;
  lost(error: LeaseLostError): void;
  released(): void;
}

/** A signal that reads the clocks whenever it is asked. */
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

/** The leases that this process holds, through any client. */
export function heldLeases(): Keeper[] {
  return [...held];
}

/** Keeps a granted lease until it is released or lost. What has ended stays ended. */
export class Keeper {
  readonly granted: Schemas["Acquired"];
  readonly term: Term;
  /** Aborts with a LeaseLostError when the lease ends. */
  readonly signal: Signal;
  readonly ref: KeeperRef;
  listener: Listener | undefined;
  readonly #renewer: Renewer;
  readonly #clusterId: string | undefined;
  readonly #life = new Life(this);
  #ended: LeaseLostError | undefined;
  #lastFailure: Error | undefined;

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

  /** Those that the lease's client was given. */
  get endpoints(): string[] {
    return this.#renewer.cluster.settings.endpoints;
  }

  /** Why the lease has ended. It reads the clocks, because a blocked event loop runs no timers. */
  get ended(): LeaseLostError | undefined {
    if (!this.#ended && !(this.term.leftMs > 0)) this.end("deadline", this.#lastFailure);
    return this.#ended;
  }

  /** Makes the work's signal. It aborts with this lease or the caller's signal, and reads the clocks whenever it is asked. */
  signalForWork(caller: AbortSignal | undefined): AbortSignal {
    const controller = new AbortController();
    const { signal } = controller;
    setMaxListeners(0, signal);
    const scope = new Scope(this.signal, caller);
    if (scope.aborted) controller.abort(scope.reason);
    scope.addEventListener("abort", () => controller.abort(scope.reason));

    const read = (property: string) => (): unknown => {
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

  /** Whether an answer is from a new cluster, which may have issued the same token to another holder. */
  isFromOtherCluster(clusterId: string | undefined): boolean {
    return Boolean(clusterId && this.#clusterId && clusterId !== this.#clusterId);
  }

  /** Takes a renewal: the cluster holds the lease for `ms` after `sent`. */
  extend(ms: number, sent = new Stopwatch()): void {
    if (this.ended) return;
    this.term.extend(ms, sent);
    this.#lastFailure = undefined;
  }

  renewalFailed(error: Error): void {
    if (this.#ended) return;
    this.#lastFailure = error;
    this.listener?.renewalFailed(error);
  }

  /** Ends the lease as lost. It tells the work first, because a logger or a hook may be slow. */
  end(reason: string, cause?: unknown): LeaseLostError {
    if (this.#ended) return this.#ended;
    const loss = lossOf(this.granted.name, this.granted.token, reason, cause);
    const report = () => this.listener?.lost(loss);
    process.on("exit", report); // the work's abort listener may call process.exit
    this.#stop(loss);
    process.off("exit", report);
    report();
    return loss;
  }

  /** Ends the lease. It returns the loss, if the lease had ended before. */
  async release(): Promise<LeaseLostError | undefined> {
    const { cluster } = this.#renewer;
    const { name, token } = this.granted;
    const lost = this.ended;
    if (lost) {
      // After the deadline, the cluster is probably out of reach, and about to end the lease itself.
      if (lost.reason === "deadline") await release(cluster, this.granted, 0).catch(() => undefined);
      // If a database has refused the token, the cluster may still count us as the holder.
      if (lost.reason === "stale_token") await release(cluster, this.granted, CLEANUP_MS).catch(() => undefined);
      return lost;
    }
    this.#stop(new LeaseLostError(name, token, "released"));
    try {
      const released = await release(cluster, this.granted, CLEANUP_MS);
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

  #stop(reason: LeaseLostError): void {
    this.#ended = reason;
    held.delete(this);
    this.#renewer.remove(this);
    this.#life.abort(reason);
    this.ref.clear(reason);
  }
}
