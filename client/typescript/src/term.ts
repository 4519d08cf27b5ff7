import type { Stopwatch } from "./time.js";
import type { Schemas } from "./wire.js";

/**
 * The time for which the cluster is sure to hold a lease (this is not a Raft term). It is counted from when the client
 * sent the acquire or renewal that was answered, because the cluster can't have started counting earlier (C5).
 */
export class Term {
  readonly #ttlMs: number;
  /** The lease lasts for #ms from the start of this stopwatch. */
  #sent: Stopwatch;
  #ms: number;

  constructor(granted: Schemas["Acquired"], sent: Stopwatch) {
    this.#ttlMs = granted.ttl_ms;
    this.#sent = sent;
    // waited_ms is how long the request had waited at the leader before expires_in_ms began to count.
    this.#ms = granted.expires_in_ms + granted.waited_ms;
  }

  /**
   * The time until the client counts the lease as lost. For safety, that comes a margin before the term ends. The
   * margin is a tenth of the TTL, and at least 10 ms.
   */
  get leftMs(): number {
    return this.#endsInMs - Math.max(this.#ttlMs / 10, 10);
  }

  /** The time until the next renewal is due, which is when two thirds of the TTL remain. */
  get dueInMs(): number {
    return this.#endsInMs - (this.#ttlMs * 2) / 3;
  }

  /** Records a renewal that lasts for `ms` from the start of `sent`. A late answer never shortens the term. */
  extend(ms: number, sent: Stopwatch): void {
    if (ms - sent.elapsedMs > this.#endsInMs) {
      this.#sent = sent;
      this.#ms = ms;
    }
  }

  get #endsInMs(): number {
    return this.#ms - this.#sent.elapsedMs;
  }
}
