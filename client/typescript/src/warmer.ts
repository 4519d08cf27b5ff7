import { descriptorsUsed } from "./descriptors.js";
import type { Node } from "./node.js";
import type { Pool } from "./pool.js";
import { now, type Signal } from "./time.js";

/** A shorter job needs no spare connection. */
const SHORT_JOB_MS = 1000;
/** A poll that takes this much longer than the fastest shows a cluster that has enough to do. */
const MAX_QUEUEING_MS = 100;
// Pauses end well before an idle connection is closed.
const MIN_PAUSE_MS = 15_000;
const MAX_PAUSE_MS = 45_000;
/** A spare without a connection needs no pause until so many pings have failed. In a rolling restart, it is soon needed again. */
const QUICK_PINGS = 3;
// Parts of the process's descriptors. The gap keeps a spare from being opened and closed in turn.
const WARM_BELOW = 0.5;
const CLOSE_SPARES_FROM = 0.75;

/**
 * Connects to the spare nodes ahead of time, while a lease is held or awaited. A TLS handshake costs a node
 * several times as much as a renewal, and after a failover all clients would make one at once.
 */
export class Warmer {
  readonly #pool: Pool;
  readonly #pings = new WeakMap<Node, { at: number; pauseMs: number }>();
  #users = 0;
  #usedSince = 0;
  #fastestPollMs = Infinity;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /** Keeps connections warm until the returned function is called. */
  keep(): () => void {
    if (this.#users === 0) this.#usedSince = now();
    this.#users++;
    return () => {
      this.#users--;
    };
  }

  /** Follows a poll of the members. */
  polled(tookMs: number, signal: Signal): void {
    this.#fastestPollMs = Math.min(this.#fastestPollMs, tookMs);
    if (tookMs - this.#fastestPollMs < MAX_QUEUEING_MS) this.warm(signal);
  }

  /** Opens or refreshes at most one connection. If the program needs the descriptors, it closes the spare ones instead. */
  warm(signal: Signal): void {
    const wanted = this.#users > 0 && now() - this.#usedSince >= SHORT_JOB_MS;
    if (!wanted) return;
    const { spares } = this.#pool;
    const used = descriptorsUsed();
    if (used >= CLOSE_SPARES_FROM) spares.forEach((node) => node.closeIdleConnections());
    if (used >= WARM_BELOW) return;
    const isDue = (node: Node) => now() >= this.#dueAt(node) || (!node.connected && node.failedPings < QUICK_PINGS);
    const due = spares.filter((node) => isDue(node) && !node.pinging);
    const [next] = due.sort((a, b) => this.#dueAt(a) - this.#dueAt(b));
    if (!next) return;
    this.#pings.set(next, { at: now(), pauseMs: randomPauseMs() });
    void next.ping(signal);
  }

  /** The pause counts from the last ping or answer. Without either, a ping is due at once. */
  #dueAt(node: Node): number {
    const ping = this.#pings.get(node) ?? { at: -Infinity, pauseMs: randomPauseMs() };
    this.#pings.set(node, ping);
    return Math.max(0, Math.max(ping.at, node.heardAt) + ping.pauseMs);
  }
}

function randomPauseMs(): number {
  return MIN_PAUSE_MS + Math.random() * (MAX_PAUSE_MS - MIN_PAUSE_MS);
}
