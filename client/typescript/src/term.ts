import type { Stopwatch } from "./time.js";
import type { Schemas } from "./wire.js";

/** How long the cluster holds a lease at least. It counts from the sending of the request that was answered. */
export class Term {
  readonly #ttlMs: number;
  #sent: Stopwatch;
  #ms: number;

  constructor(granted: Schemas["Acquired"], sent: Stopwatch) {
    this.#ttlMs = granted.ttl_ms;
    this.#sent = sent;
    this.#ms = granted.expires_in_ms + granted.waited_ms;
  }

  /** The time to the deadline, which is a margin before the end. */
  get leftMs(): number {
    return this.#endsInMs - Math.max(this.#ttlMs / 10, 10);
  }

  /** The time to the next renewal, which is due after a third of the TTL. */
  get dueInMs(): number {
    return this.#endsInMs - (this.#ttlMs * 2) / 3;
  }

  /** Takes the answer to a renewal. A late one never shortens the term. */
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
