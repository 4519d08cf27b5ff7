import type { Cluster } from "./cluster.js";
import type { Node } from "./node.js";
import { type Cancel, now, startTimer } from "./time.js";

/**
 * Decides which connections to close when a request gets no answer. If the node is slow or hangs, those to the other
 * nodes are worth keeping. If a NAT has forgotten the connection, it has probably forgotten them all, and the next
 * attempt needs a new one. A ping tells the two apart.
 */
export class Silence {
  readonly #cluster: Cluster;
  readonly #node: Node;
  readonly #began = now();
  /** A slow dial, or silence on a new connection, says nothing about other connections. */
  #suspect = false;
  #others: Node[] = [];
  #cancelCheck: Cancel | undefined;

  constructor(cluster: Cluster, node: Node) {
    this.#cluster = cluster;
    this.#node = node;
  }

  /** Notes that the connection has worked before. After half of the request's time, the other nodes are checked. */
  suspect(limitMs = Infinity): void {
    this.#suspect = true;
    if (limitMs < Infinity) this.#cancelCheck = startTimer(limitMs / 2, () => this.checkOthers());
  }

  /** Pings the other nodes that have not answered meanwhile. It opens no connection. */
  checkOthers(): void {
    const { pool, members } = this.#cluster;
    this.#others = pool.nodes.filter((node) => node !== this.#node);
    for (const node of this.#unproven) {
      if (node.hasIdleConnection) node.ping(members.inUse);
    }
  }

  /** Is for an overdue request. It closes the idle connections of its node, and of those that have failed the check. */
  closeUnproven(): void {
    if (!this.#suspect) return;
    for (const node of [this.#node, ...this.#unproven]) node.closeIdleConnections();
  }

  /** Cancels the check, if it has not begun. */
  end(): void {
    this.#cancelCheck?.();
  }

  get #unproven(): Node[] {
    return this.#others.filter((node) => node.heardAt < this.#began);
  }
}
