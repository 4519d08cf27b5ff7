import type { Cluster } from "./cluster.js";
import { describe } from "./errors.js";
import { now } from "./time.js";

/** A failover takes less, and needs no warning. */
const QUIET_MS = 2000;

/** Logs why a call that may go on forever reaches no node. One node that fails is no outage. */
export class Outage {
  readonly #cluster: Cluster;
  readonly #what: string;
  #failures = 0;
  #began = 0;

  constructor(cluster: Cluster, what: string) {
    this.#cluster = cluster;
    this.#what = what;
  }

  failed(error: unknown): void {
    if (this.#failures === 0) this.#began = now();
    this.#failures++;
    const { pool, settings } = this.#cluster;
    if (this.#failures <= pool.nodes.length || now() - this.#began < QUIET_MS) return;
    const cause = describe(error);
    const atAnyNode = cause.replace(/^\S*[.:]\S+( \(\S+\))?: |[\d.:]+/g, "");
    settings.log.repeated(atAnyNode, `${this.#what} can't reach the cluster, and keeps trying: ${cause}`);
  }

  end(): void {
    this.#failures = 0;
  }
}
