import type { Cluster } from "./cluster.js";
import type { Node } from "./node.js";
import { type Cancel, now, startTimer } from "./time.js";

/** For how many timeouts an answered check counts. So a cluster that stays slow gets few pings. */
const CHECK_LASTS = 4;

/**
 * Decides which connections to close when a request gets no answer. If the node is slow or hangs, those to the other
 * nodes are worth keeping. If a NAT has forgotten the connection, it has probably forgotten them all, and the next
 * attempt needs a new one. A ping tells the two apart.
 */
export class Silence {
  readonly #cluster: Cluster;
  readonly #node: Node;
  /** A slow dial, or silence on a new connection, says nothing about other connections. */
  #suspect = false;
  /** Only later answers count. An earlier one may have passed the NAT just before it forgot. */
  #checkedAt = Infinity;
  #cancelCheck: Cancel | undefined;

  constructor(cluster: Cluster, node: Node) {
    this.#cluster = cluster;
    this.#node = node;
  }

  /** Notes that the connection has worked before. After half of the request's time, the network is checked. */
  suspect(limitMs = Infinity): void {
    this.#suspect = true;
    if (limitMs < Infinity) this.#cancelCheck = startTimer(limitMs / 2, () => this.checkNetwork(limitMs));
  }

  /** Pings the next node that has an idle connection, unless the network is known to work or a ping is under way. */
  checkNetwork(limitMs: number): void {
    const { pool, members } = this.#cluster;
    this.#checkedAt = now();
    if (this.#networkWorks || pool.nodes.some((node) => node.pinging)) return;
    const next = this.#others.find((node) => node.hasIdleConnection);
    const answersBefore = pool.answers;
    void next?.ping(members.inUse).then((answered) => {
      const stillSilent = pool.answers === answersBefore;
      if (answered && stillSilent) pool.checkedUntil = now() + CHECK_LASTS * limitMs;
    });
  }

  /** Is for an overdue request. It closes the idle connections of its node, and all others if the check has failed. */
  closeUnproven(): void {
    if (!this.#suspect) return;
    this.#node.closeIdleConnections();
    if (this.#checkedAt === Infinity || this.#networkWorks) return;
    for (const node of this.#others) node.closeIdleConnections();
  }

  /** Cancels the check, if it has not begun. */
  end(): void {
    this.#cancelCheck?.();
  }

  get #others(): Node[] {
    return this.#cluster.pool.othersInTurn(this.#node);
  }

  get #networkWorks(): boolean {
    return now() < this.#cluster.pool.checkedUntil || this.#others.some((node) => node.heardAt > this.#checkedAt);
  }
}
