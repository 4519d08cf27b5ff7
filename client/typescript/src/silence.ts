import type { Cluster } from "./cluster.js";
import type { Node } from "./node.js";
import { type Cancel, now, startTimer } from "./time.js";

/**
 * After an answered ping, the network is taken to work for this many times the request's timeout. So a cluster that
 * stays slow gets few pings.
 */
const CHECK_LASTS = 4;

/**
 * Watches one request, and decides which connections to close if it gets no answer (C25).
 *
 * Silence on a connection that has worked before has two possible causes. If the node is slow or hangs, the connections
 * to the other nodes are worth keeping. If a NAT has dropped the connection, it has probably dropped them all, and the
 * next attempt needs a new one. The network check tells the two apart: it pings another node on an idle connection.
 */
export class Silence {
  readonly #cluster: Cluster;
  readonly #node: Node;
  /**
   * Whether the request's connection has worked before. A slow dial, or silence on a new connection, says nothing about
   * other connections.
   */
  #suspect = false;
  /**
   * When the network check began, or Infinity if it has not. Only later answers show that the network works: an earlier
   * one may have passed the NAT just before it dropped the connections.
   */
  #checkedAt = Infinity;
  #cancelCheck: Cancel | undefined;

  constructor(cluster: Cluster, node: Node) {
    this.#cluster = cluster;
    this.#node = node;
  }

  /**
   * Records that the request's connection has worked before. If `limitMs`, the request's timeout, is given, this
   * schedules the network check for when half of it has passed.
   */
  suspect(limitMs = Infinity): void {
    this.#suspect = true;
    if (limitMs < Infinity) this.#cancelCheck = startTimer(limitMs / 2, () => this.checkNetwork(limitMs));
  }

  /**
   * Runs the network check: pings the next node that has an idle connection. It sends nothing if the network is known
   * to work, or a ping is in flight. `limitMs` is the timeout of the watched request.
   */
  checkNetwork(limitMs: number): void {
    const { pool, members } = this.#cluster;
    this.#checkedAt = now();
    if (this.#networkWorks || pool.nodes.some((node) => node.pinging)) return;
    const next = this.#others.find((node) => node.hasIdleConnection);
    // pool.answers counts the client's answered calls. The signal members.inUse ends the ping if the client becomes
    // idle.
    const answersBefore = pool.answers;
    void next?.ping(members.inUse).then((answered) => {
      // Remember that the network works (checkedUntil), but only if no call was answered during the ping. Such an
      // answer ends this silence, and the next one may have another cause.
      const stillSilent = pool.answers === answersBefore;
      if (answered && stillSilent) pool.checkedUntil = now() + CHECK_LASTS * limitMs;
    });
  }

  /**
   * Call this when the request has timed out. If its connection had worked before, this closes the idle connections to
   * its node. If the network check has had no answer either, it also closes those to all other nodes.
   */
  closeUnproven(): void {
    if (!this.#suspect) return;
    this.#node.closeIdleConnections();
    // Keep the other nodes' connections if the network was not checked, or has been shown to work.
    if (this.#checkedAt === Infinity || this.#networkWorks) return;
    for (const node of this.#others) node.closeIdleConnections();
  }

  /** Cancels the network check, if it has not begun. */
  end(): void {
    this.#cancelCheck?.();
  }

  get #others(): Node[] {
    return this.#cluster.pool.othersInTurn(this.#node);
  }

  /** Whether a recent check has succeeded, or another node has answered (heardAt) since this check began. */
  get #networkWorks(): boolean {
    return now() < this.#cluster.pool.checkedUntil || this.#others.some((node) => node.heardAt > this.#checkedAt);
  }
}
