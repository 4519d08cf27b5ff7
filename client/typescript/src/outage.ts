import type { Cluster } from "./cluster.js";
import { describe } from "./errors.js";
import { now } from "./time.js";

/** A shorter outage gets no warning, because it may be an ordinary failover. */
const QUIET_MS = 2000;

/**
 * Logs why a call that may retry forever, such as a wait or a watch, can't reach any node (C22). The failure of a
 * single node causes no warning: the attempts that fail in a row must outnumber the nodes.
 */
export class Outage {
  readonly #cluster: Cluster;
  readonly #what: string;
  #failures = 0;
  #began = 0;

  constructor(cluster: Cluster, what: string) {
    this.#cluster = cluster;
    this.#what = what;
  }

  /** Records a failed attempt, and logs its cause if the outage has lasted long enough. */
  failed(error: unknown): void {
    if (this.#failures === 0) this.#began = now();
    this.#failures++;
    const { pool, settings } = this.#cluster;
    if (this.#failures <= pool.nodes.length || now() - this.#began < QUIET_MS) return;
    const cause = describe(error);
    // log.repeated logs each topic, its first argument, only once in a while. Strip the leading "host:port (IP): " and
    // all numbers from the topic, so that the same error from different nodes is logged once.
    const atAnyNode = cause.replace(/^\S*[.:]\S+( \(\S+\))?: |[\d.:]+/g, "");
    settings.log.repeated(atAnyNode, `${this.#what} can't reach the cluster, and keeps trying: ${cause}`);
  }

  /** Records that the cluster has been reached again. */
  end(): void {
    this.#failures = 0;
  }
}
