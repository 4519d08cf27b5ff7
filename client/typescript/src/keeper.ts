import { CLEANUP_MS, type Grant } from "./acquire.js";
import { ATTEMPT_MS, type Cluster, post } from "./cluster.js";
import { LeaseLostError, RefusedError, UnavailableError, warn } from "./errors.js";
import { Hedge } from "./hedge.js";
import { Scope } from "./scope.js";
import { sleep, type Stopwatch } from "./time.js";
import { escape, type Schemas } from "./wire.js";

// No timer follows the wall clock, so the deadline is checked this often.
const CHECK_EVERY_MS = 1000;
const MAX_OPEN_RENEWALS = 16;

/** Renews a granted lease until it is released or lost. What has ended stays ended. */
export class Keeper {
  readonly granted: Schemas["Acquired"];
  /** Aborts with a LeaseLostError when the lease ends. */
  readonly signal: AbortSignal;
  readonly #cluster: Cluster;
  readonly #life = new Scope();
  readonly #renewals = new Hedge(MAX_OPEN_RENEWALS, this.#life.signal);
  /** The cluster holds the lease for at least `ms` after `sent`. */
  #term: { sent: Stopwatch; ms: number };
  #ended: LeaseLostError | undefined;
  #lastFailure: unknown;

  constructor(cluster: Cluster, { document, sent }: Grant) {
    this.#cluster = cluster;
    this.granted = document;
    this.#term = { sent, ms: document.expires_in_ms + document.waited_ms };
    this.signal = this.checking(this.#life.signal);
    void this.#watchDeadline();
    void this.#keepRenewing();
  }

  /** Why the lease has ended. It reads the clocks, because a blocked event loop runs no timers. */
  get ended(): LeaseLostError | undefined {
    if (!this.#ended && !(this.#leftMs > 0)) this.end("deadline", this.#lastFailure);
    return this.#ended;
  }

  /** Makes a signal that aborts with this lease read the clocks whenever it is asked. */
  checking(signal: AbortSignal): AbortSignal {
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

  end(reason: string, cause?: unknown): LeaseLostError {
    if (!this.#ended) {
      this.#ended = new LeaseLostError(this.granted.name, this.granted.token, reason, cause);
      this.#life.abort(this.#ended);
    }
    return this.#ended;
  }

  /** Ends the lease. It returns the loss, if the lease had ended before. */
  async release(): Promise<LeaseLostError | undefined> {
    const { name, token } = this.granted;
    const lost = this.ended;
    this.end("released");
    if (lost && lost.reason !== "deadline") return lost; // the cluster has ended it
    try {
      // After the deadline, the cluster is probably out of reach, and about to end the lease itself.
      const call = { ...this.#message("release"), patienceMs: lost ? 0 : CLEANUP_MS };
      const { document } = await this.#cluster.call<Schemas["Released"]>({ ...call, expect: "released" });
      if (!lost && !document.released && this.#leftMs > 0) return new LeaseLostError(name, token, "ended");
    } catch (error) {
      if (!lost) warn("could not release a lease, so it is held until its TTL ends", error);
    }
    return lost;
  }

  /** The time to the deadline, which is a margin before the end of the term. */
  get #leftMs(): number {
    return this.#term.ms - this.#term.sent.elapsedMs - Math.max(this.granted.ttl_ms / 10, 10);
  }

  #message(verb: "renew" | "release") {
    const { name, token } = this.granted;
    return { ...post(`/v1/leases/${escape(name)}/${verb}`, { token }), what: `${verb} ${name}` };
  }

  async #watchDeadline(): Promise<void> {
    const unfollow = this.#cluster.members.follow();
    while (!this.ended) await sleep(Math.min(this.#leftMs, CHECK_EVERY_MS), this.signal);
    unfollow();
  }

  async #keepRenewing(): Promise<void> {
    const ttlMs = this.granted.ttl_ms;
    while (!this.ended) {
      const dueMs = this.#term.ms - this.#term.sent.elapsedMs - (ttlMs * 2) / 3;
      if (dueMs > 0) {
        this.#renewals.close();
        await sleep(Math.min(dueMs, CHECK_EVERY_MS), this.signal);
        continue;
      }
      try {
        await this.#renew();
      } catch (error) {
        if (error instanceof RefusedError && error.problem?.code === "lease_lost") this.end(error.problem.reason);
        this.#lastFailure = error;
        if (!(error instanceof UnavailableError)) await sleep(Math.min(ttlMs / 12, 500), this.signal); // else the call has paused
      }
    }
  }

  async #renew(): Promise<void> {
    // Renewals begin after a third of the TTL. So two nodes may hang for a sixth each, and a third still has time.
    const sixthMs = this.granted.ttl_ms / 6;
    const { document, sent } = await this.#cluster.call<Schemas["Renewed"]>({
      ...this.#message("renew"),
      expect: "expires_in_ms",
      key: null,
      signals: [this.signal],
      patienceMs: this.#lastFailure ? this.#leftMs / 2 : 0, // it returns now and then, so that a loss can name its cause
      maxPauseMs: Math.min(sixthMs / 2, 500),
      maxAttemptMs: Math.min(sixthMs, ATTEMPT_MS),
      hedge: this.#renewals,
    });
    if (this.ended) return;
    const longer = document.expires_in_ms - sent.elapsedMs > this.#term.ms - this.#term.sent.elapsedMs;
    if (longer) this.#term = { sent, ms: document.expires_in_ms };
    this.#lastFailure = undefined;
  }
}
