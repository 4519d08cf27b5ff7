import type { Purpose } from "./descriptors.js";
import type { Members } from "./members.js";
import { type Answer, LINGER_MS, type Message, type Node } from "./node.js";
import type { Pool } from "./pool.js";
import { now, type Signal } from "./time.js";

// The bounds of the backoff between two readiness checks of a node. It doubles while the checks fail.
const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 60_000;

/**
 * Moves the client to the Raft leader, because a request that a follower forwards costs the cluster more. Followers
 * name the leader in the header Fencepost-Leader, which is called a hint.
 *
 * The leader must first pass a readiness check in the background, so an unreachable leader delays no call or renewal.
 */
export class LeaderHints {
  /** Whether a readiness check is in progress. */
  checking = false;
  readonly #pool: Pool;
  readonly #members: Members;
  /** For each node that was checked: the earliest time of its next check, and the length of that pause. */
  readonly #backoffs = new WeakMap<Node, { until: number; pauseMs: number }>();

  constructor(pool: Pool, members: Members) {
    this.#pool = pool;
    this.#members = members;
  }

  /**
   * Takes the answer with which the node `from` settled a call. If it has a usable hint, this starts a readiness check
   * of the leader. `purpose` is the kind of that call, such as "renewal". Aborting the signal ends the check.
   */
  follow(from: Node, answer: Answer, purpose: Purpose | undefined, signal: Signal): void {
    const hint = answer.headers["fencepost-leader"];
    if (typeof hint !== "string" || this.checking) return;
    const renewal = purpose === "renewal";
    // A renewal's hint is followed only if that needs no TLS handshake. Otherwise, all holders would perform their
    // handshakes at the same time after a failover. The Warmer connects to the leader later.
    // pool.hinted returns the known nodes at the hinted URL to which the client may move.
    const candidates = this.#pool.hinted(from, hint).filter((node) => !renewal || !node.needsHandshake);
    const [leader] = candidates.sort((a, b) => this.#dueAt(a) - this.#dueAt(b));
    if (!leader || now() < this.#dueAt(leader)) return;
    // Don't leave a node that is not known as a member, because it may be a gateway that must be used. `hurry` has the
    // client fetch the list of members sooner.
    if (!renewal) this.#members.hurry();
    if (!this.#members.includes(from)) return;
    // The check leaves an open connection, which the next request should be able to reuse. Ordinary calls have a pool
    // of connections of their own, so for them the check is sent as a "call". Renewals share theirs with "ping".
    void this.#moveIfReady(from, leader, renewal ? "ping" : "call", signal);
  }

  /** Returns the earliest time at which the node may be checked again. */
  #dueAt(node: Node): number {
    return this.#backoffs.get(node)?.until ?? 0;
  }

  async #moveIfReady(from: Node, leader: Node, purpose: Purpose, signal: Signal): Promise<void> {
    const check: Message = { method: "GET", path: "/readyz", purpose };
    this.checking = true;
    // LINGER_MS is a timeout of several seconds, which lets a slow TLS handshake finish.
    const answer = await leader.exchange(check, LINGER_MS, signal).catch(() => undefined);
    this.checking = false;
    const ready = answer?.status === 200;
    const before = this.#backoffs.get(leader);
    const pauseMs = ready || !before ? MIN_PAUSE_MS : Math.min(2 * before.pauseMs, MAX_PAUSE_MS);
    this.#backoffs.set(leader, { until: now() + pauseMs, pauseMs });
    if (ready) this.#pool.moveToLeader(from, leader);
  }
}
