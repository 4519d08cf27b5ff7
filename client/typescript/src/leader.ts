import type { Purpose } from "./descriptors.js";
import type { Members } from "./members.js";
import { type Answer, LINGER_MS, type Message, type Node } from "./node.js";
import type { Pool } from "./pool.js";
import { now, type Signal } from "./time.js";

// The pause between two checks of a node doubles while they fail.
const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 60_000;

/**
 * Moves the client to the leader that answers name, because a forwarded request costs the cluster more.
 * The leader must first pass a check in the background, so an unreachable one delays no call or renewal.
 */
export class LeaderHints {
  /** Whether a check is under way. */
  checking = false;
  readonly #pool: Pool;
  readonly #members: Members;
  readonly #backoffs = new WeakMap<Node, { until: number; pauseMs: number }>();

  constructor(pool: Pool, members: Members) {
    this.#pool = pool;
    this.#members = members;
  }

  /** Takes the answer that settled a call. The signal ends the check. */
  follow(from: Node, answer: Answer, purpose: Purpose | undefined, signal: Signal): void {
    const hint = answer.headers["fencepost-leader"];
    if (typeof hint !== "string" || this.checking) return;
    const renewal = purpose === "renewal";
    // After a failover, all holders would make their handshakes at once. The warmer connects later.
    const candidates = this.#pool.hinted(from, hint).filter((node) => !renewal || !node.needsHandshake);
    const [leader] = candidates.sort((a, b) => this.#dueAt(a) - this.#dueAt(b));
    if (!leader || now() < this.#dueAt(leader)) return;
    if (!renewal) this.#members.hurry();
    if (!this.#members.includes(from)) return;
    // Calls can't reuse the connection of a ping.
    void this.#moveIfReady(from, leader, renewal ? "ping" : "call", signal);
  }

  #dueAt(node: Node): number {
    return this.#backoffs.get(node)?.until ?? 0;
  }

  async #moveIfReady(from: Node, leader: Node, purpose: Purpose, signal: Signal): Promise<void> {
    const check: Message = { method: "GET", path: "/readyz", purpose };
    this.checking = true;
    const answer = await leader.exchange(check, LINGER_MS, signal).catch(() => undefined);
    this.checking = false;
    const ready = answer?.status === 200;
    const before = this.#backoffs.get(leader);
    const pauseMs = ready || !before ? MIN_PAUSE_MS : Math.min(2 * before.pauseMs, MAX_PAUSE_MS);
    this.#backoffs.set(leader, { until: now() + pauseMs, pauseMs });
    if (ready) this.#pool.moveToLeader(from, leader);
  }
}
