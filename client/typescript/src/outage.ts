import type { Causes } from "./causes.js";
import type { Cluster } from "./cluster.js";
import { describe } from "./errors.js";
import { now } from "./time.js";

/** A shorter outage gets no warning, because it may be an ordinary failover. */
const QUIET_MS = 2000;

/**
 * Logs why a call that may retry forever, such as a wait or a watch, keeps failing (C22). The failure of a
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

  /** Records a failed attempt, and logs the causes if the outage has lasted long enough. */
  failed(causes: Causes): void {
    if (this.#failures === 0) this.#began = now();
    this.#failures++;
    const { pool, settings } = this.#cluster;
    if (this.#failures <= pool.nodes.length || now() - this.#began < QUIET_MS) return;
    // log.repeated logs each topic, its first argument, only once in a while. Strip the leading "host:port (IP): " and
    // all numbers from the topic, so that the same error from different nodes is logged once.
    const atAnyNode = describe(causes.error).replace(/^\S*[.:]\S+( \(\S+\))?: |[\d.:]+/g, "");
    settings.log.repeated(atAnyNode, `${this.#what} is failing, and keeps trying: ${causes.text}`);
  }

  /** Records that the cluster has been reached again. */
  end(): void {
    this.#failures = 0;
  }
}
