import { descriptorsUsed } from "./descriptors.js";
import type { Node } from "./node.js";
import type { Pool } from "./pool.js";
import { now, type Signal } from "./time.js";

/** Spare connections are opened only after a lease has been held or awaited for this long. */
const SHORT_JOB_MS = 1000;
/** If a poll of the members takes this much longer than the fastest one, the cluster is busy, and no spare is pinged. */
const MAX_QUEUEING_MS = 100;
// The range of the random pause between two pings of a spare. Even the longest is well below the time after which an
// idle connection is closed.
const MIN_PAUSE_MS = 15_000;
const MAX_PAUSE_MS = 45_000;
/**
 * A spare that has no connection is pinged at every opportunity, without that pause, until this many pings in a row
 * have failed. It may only be restarting, and in a rolling restart it is soon needed again.
 */
const QUICK_PINGS = 3;
// Fractions of the process's file descriptors in use. Below the first, spare connections are opened. From the second,
// they are closed. The gap keeps them from being opened and closed over and over.
const WARM_BELOW = 0.5;
const CLOSE_SPARES_FROM = 0.75;

/**
 * Connects to the spares ahead of time, while a lease is held or awaited (C25). The spares are the nodes with TLS that
 * the client would try next (Pool.spares), and a ping opens a connection or keeps it open.
 *
 * A TLS handshake costs a node several times as much as a renewal. Without spare connections, all clients would perform
 * one at the same time after a failover.
 */
export class Warmer {
  readonly #pool: Pool;
  /** For each spare, when it was last pinged, and the pause until the next ping. */
  readonly #pings = new WeakMap<Node, { at: number; pauseMs: number }>();
  /** How many callers of `keep` still need spare connections. */
  #users = 0;
  /** When #users last rose from 0. */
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

  /**
   * Called after a poll of the members that took `tookMs`. It calls `warm`, unless the poll shows that the cluster is
   * busy.
   */
  polled(tookMs: number, signal: Signal): void {
    this.#fastestPollMs = Math.min(this.#fastestPollMs, tookMs);
    if (tookMs - this.#fastestPollMs < MAX_QUEUEING_MS) this.warm(signal);
  }

  /**
   * Pings at most one spare that is due. If the process is short of descriptors, it closes the spare connections
   * instead.
   */
  warm(signal: Signal): void {
    const wanted = this.#users > 0 && now() - this.#usedSince >= SHORT_JOB_MS;
    if (!wanted) return;
    const { spares } = this.#pool;
    const used = descriptorsUsed();
    if (used >= CLOSE_SPARES_FROM) spares.forEach((node) => node.closeIdleConnections());
    if (used >= WARM_BELOW) return;
    // A spare is due when its pause is over, or immediately if it has no connection and few failed pings.
    const isDue = (node: Node) => now() >= this.#dueAt(node) || (!node.connected && node.failedPings < QUICK_PINGS);
    const due = spares.filter((node) => isDue(node) && !node.pinging);
    const [next] = due.sort((a, b) => this.#dueAt(a) - this.#dueAt(b));
    if (!next) return;
    this.#pings.set(next, { at: now(), pauseMs: randomPauseMs() });
    void next.ping(signal);
  }

  /**
   * Returns when the node's next ping is due: one pause after its last ping or answer, or immediately if it had
   * neither.
   */
  #dueAt(node: Node): number {
    const ping = this.#pings.get(node) ?? { at: -Infinity, pauseMs: randomPauseMs() };
    this.#pings.set(node, ping);
    // heardAt is the time of the node's latest answer. Both times are -Infinity for "never", which gives 0.
    return Math.max(0, Math.max(ping.at, node.heardAt) + ping.pauseMs);
  }
}

function randomPauseMs(): number {
  return MIN_PAUSE_MS + Math.random() * (MAX_PAUSE_MS - MIN_PAUSE_MS);
}
