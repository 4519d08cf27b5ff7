import { type Cluster, MAX_STRETCH } from "./cluster.js";
import { LINGER_MS, NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import { Silence } from "./silence.js";
import { now, type Signal, sleep, timeout } from "./time.js";

// Two missed probes are noticed before a new leader gives up on the waiters that have not come back.
const PROBE_MS = 1000;

const probers = new WeakMap<Node, Prober>();

/**
 * Calls `onHung` if the node stops answering before the signal aborts. A waiting request is silent as long as
 * all is well, so only another request can tell. `stretch` multiplies the time that the next probe may take.
 */
export function whenHung(cluster: Cluster, node: Node, stretch: number, signal: Signal, onHung: () => void): void {
  if (signal.aborted) return;
  const prober = probers.get(node) ?? new Prober(cluster, node);
  probers.set(node, prober);
  prober.add(stretch, signal, onHung);
}

/** Probes one node for all who wait there. It ends with the last of them. */
class Prober {
  readonly #cluster: Cluster;
  readonly #node: Node;
  readonly #waiters = new Set<() => void>();
  readonly #life = new Scope();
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
      firstMiss?.suspect();
      firstMiss?.checkNetwork(2 * this.#limitMs); // the first miss is half of the time
    }
    firstMiss.closeUnproven();
    this.#end();
    for (const onHung of [...this.#waiters]) onHung();
  }

  /** A probe that is missed goes on, so that a slow node keeps its connection. */
  async #misses(signal: Signal): Promise<boolean> {
    const began = now();
    const timer = new Scope(signal);
    try {
      const probe = this.#node.exchange({ method: "GET", path: "/livez", purpose: "check" }, LINGER_MS, this.#cluster.members.inUse);
      const answer = await Promise.race([probe, timeout(this.#limitMs, timer.signal)]);
      if (!answer) return true;
    } catch (error) {
      return !(error instanceof NetworkError && error.local);
    } finally {
      timer.abort();
    }
    this.#limitMs = Math.min(Math.max(PROBE_MS, 2 * (now() - began)), MAX_STRETCH * PROBE_MS);
    return false;
  }
}
