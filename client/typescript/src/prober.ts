// Detects that a node hangs while requests are waiting there for a lease (C9). A waiting request gets no answer for a
// long time even if all is well. So the client sends the node probes, which are requests for /livez. If two probes in a
// row are missed, the node counts as hung.

import { type Cluster, MAX_STRETCH } from "./cluster.js";
import { LINGER_MS, NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import { Silence } from "./silence.js";
import { now, type Signal, sleep, timeout } from "./time.js";

// The interval between probes, and their shortest timeout. A new leader cancels the waiters that don't reconnect soon,
// so this is short enough to notice two missed probes before that.
const PROBE_MS = 1000;

const probers = new WeakMap<Node, Prober>();

/**
 * Calls `onHung` if the node stops answering probes before the signal aborts. `stretch` multiplies the timeout of the
 * next probe.
 */
export function whenHung(cluster: Cluster, node: Node, stretch: number, signal: Signal, onHung: () => void): void {
  if (signal.aborted) return;
  const prober = probers.get(node) ?? new Prober(cluster, node);
  probers.set(node, prober);
  prober.add(stretch, signal, onHung);
}

/** Probes one node on behalf of all requests that wait there. It stops when the last of them ends. */
class Prober {
  readonly #cluster: Cluster;
  readonly #node: Node;
  readonly #waiters = new Set<() => void>();
  readonly #life = new Scope();
  /** The timeout of the next probe. It adapts to how long the last answered probe took. */
  #limitMs = PROBE_MS;

  constructor(cluster: Cluster, node: Node) {
    this.#cluster = cluster;
    this.#node = node;
    void this.#run(this.#life.signal);
  }

  add(stretch: number, signal: Signal, onHung: () => void): void {
    this.#limitMs = Math.max(this.#limitMs, stretch * PROBE_MS);
    this.#waiters.add(onHung);
    signal.addEventListener("abort", () => {
      this.#waiters.delete(onHung);
      if (this.#waiters.size === 0) this.#end();
    });
  }

  #end(): void {
    if (probers.get(this.#node) === this) probers.delete(this.#node);
    this.#life.abort();
  }

  /**
   * Probes until two probes in a row are missed, and then notifies all waiters.
   *
   * A miss can mean that the node hangs, or that a NAT has dropped all of the client's connections. A Silence tells the
   * two apart by pinging another node. `firstMiss` is the Silence of the previous probe, if that was missed.
   */
  async #run(signal: Signal): Promise<void> {
    let pause = sleep(PROBE_MS, signal);
    let firstMiss: Silence | undefined;
    for (;;) {
      await pause;
      if (signal.aborted) return;
      pause = sleep(PROBE_MS, signal);
      const silence = new Silence(this.#cluster, this.#node);
      const missed = await this.#misses(signal);
      if (signal.aborted) return;
      if (missed && firstMiss) break;
      firstMiss = missed ? silence : undefined;
      // After a first miss, mark the connection as possibly dropped, and ping another node. checkNetwork takes the
      // time after which the node is given up, which is that of two misses.
      firstMiss?.suspect();
      firstMiss?.checkNetwork(2 * this.#limitMs);
    }
    // Close the idle connections to this node, and to all others if the ping has had no answer either.
    firstMiss.closeUnproven();
    this.#end();
    for (const onHung of [...this.#waiters]) onHung();
  }

  /**
   * Sends a probe, and reports whether it failed or timed out. A fault in this process is no miss. A probe that times
   * out is not aborted, so that the connection to a slow node stays open.
   */
  async #misses(signal: Signal): Promise<boolean> {
    const began = now();
    const timer = new Scope(signal);
    try {
      // The request itself runs for up to LINGER_MS (some seconds), or until the client is idle (`inUse` aborts).
      const probe = this.#node.exchange({ method: "GET", path: "/livez", purpose: "check" }, LINGER_MS, this.#cluster.members.inUse);
      const answer = await Promise.race([probe, timeout(this.#limitMs, timer.signal)]);
      if (!answer) return true;
    } catch (error) {
      return !(error instanceof NetworkError && error.local);
    } finally {
      timer.abort();
    }
    // The next probe gets twice as long as this one took, within 1 to MAX_STRETCH times PROBE_MS.
    this.#limitMs = Math.min(Math.max(PROBE_MS, 2 * (now() - began)), MAX_STRETCH * PROBE_MS);
    return false;
  }
}
