import { Endpoint } from "./endpoint.js";
import { describe } from "./errors.js";
import { NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import type { Settings } from "./settings.js";
import { now, type Signal, timeout } from "./time.js";

const LOOKUP_EVERY_MS = 30_000;
const LOOKUP_AFTER_FAILURE_MS = 1000;
const LOOKUP_WAIT_MS = 1500;
const MAX_PENALTY_MS = 8000;
const MAX_SPARES = 4;
/** For how long hints don't lead back to a node that has failed. */
const IGNORE_HINTS_MS = 10_000;
/** A leader that passed its check and then fell silent may do so again, which costs a timeout each time. */
const IGNORE_SILENT_LEADER_MS = 300_000;

/**
 * Chooses whom to ask. It stays with a node until that fails, or the client moves to the leader.
 * After a failure, it takes the node that has had longest to recover.
 */
export class Pool {
  readonly configured: Endpoint[];
  /** Learned from the cluster. They come after configured nodes that have not failed. */
  members: Endpoint[] = [];
  /** Until then, an answered check shows that the network works. */
  checkedUntil = -Infinity;
  /** How many calls have been answered. */
  answers = 0;
  /** Whether a node has ever answered a call, a poll or a watch. */
  worked = false;
  readonly #failures = new WeakMap<Node, { until: number; penaltyMs: number }>();
  readonly #ignoreHintsUntil = new WeakMap<Node, number>();
  #current: Node | undefined;
  /** Where a hint has last led. */
  #leader: Node | undefined;
  #lastAnswered: Node | undefined;

  constructor({ endpoints, credentials }: Settings) {
    this.configured = endpoints.map((base) => new Endpoint(base, credentials));
  }

  get #endpoints(): Endpoint[] {
    return [...this.configured, ...this.members];
  }

  get nodes(): Node[] {
    return this.#endpoints.flatMap((endpoint) => endpoint.nodes);
  }

  /** The nodes with TLS that are next in turn. */
  get spares(): Node[] {
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    const usesConfigured = !this.#current || configured.includes(this.#current);
    const candidates = configured.length > 1 && usesConfigured ? configured : this.nodes;
    const others = candidates.filter((node) => node !== this.#current && node.url.protocol === "https:");
    return this.#inTurn(others).slice(0, MAX_SPARES);
  }

  othersInTurn(node: Node): Node[] {
    return this.#inTurn(this.nodes.filter((other) => other !== node));
  }

  #inTurn(nodes: Node[]): Node[] {
    return nodes.sort((a, b) => this.#rank(a) - this.#rank(b));
  }

  /** The time of the node's last failure, plus its penalty. */
  #rank(node: Node): number {
    return this.#failures.get(node)?.until ?? 0;
  }

  /** A node that restarts closes all its connections. A spare that has a working one then saves a handshake. */
  #connectedSpare(): Node | undefined {
    if (!this.#current || this.#current !== this.#lastAnswered || this.#current.connected) return undefined;
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    // A configured endpoint may be a gateway that must be used.
    const allowed = configured.includes(this.#current) ? this.spares.filter((node) => configured.includes(node)) : this.spares;
    return allowed.find((node) => node.hasIdleConnection && node.heardAt > this.#rank(node));
  }

  /** It waits for DNS only while no name has ever had an address. */
  async pick(signal: Signal): Promise<Node> {
    const lookups = this.#endpoints.flatMap(
      (endpoint) => endpoint.refresh(endpoint.nodes.length > 0 ? LOOKUP_EVERY_MS : LOOKUP_AFTER_FAILURE_MS) ?? [],
    );
    if (!this.#current && this.nodes.length === 0 && lookups.length > 0) {
      const waiting = new Scope(signal);
      await Promise.race([...lookups, timeout(LOOKUP_WAIT_MS, waiting.signal)]);
      waiting.abort();
    }
    this.#current = this.#connectedSpare() ?? this.#current ?? this.#inTurn(this.nodes)[0];
    if (this.#current) return this.#current;
    const reasons = this.configured.map(({ url, error }) => describe(error ?? `no name server has answered for ${url.hostname}`));
    throw new NetworkError(reasons.join("; "), false, false);
  }

  answered(node: Node): void {
    this.#failures.delete(node);
    this.#lastAnswered = node;
    this.answers++;
    this.worked = true;
    this.checkedUntil = -Infinity; // the next silence may have another cause
  }

  /** The addresses of the leader that the node in use has named. An unknown URL has none, so it gets no credentials. */
  hinted(from: Node, leaderUrl: string): Node[] {
    if (from !== this.#current || from.isAt(leaderUrl)) return [];
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    // A configured endpoint may be a gateway that must be used.
    const allowed = configured.includes(from) ? configured : this.nodes;
    const named = allowed.filter((node) => node.isAt(leaderUrl) && node.url.protocol === from.url.protocol);
    return named.filter((node) => now() >= (this.#ignoreHintsUntil.get(node) ?? 0));
  }

  /** Does nothing if the client has left `from` in the meantime. */
  moveToLeader(from: Node, leader: Node): void {
    if (this.#current !== from) return;
    this.#current = leader;
    this.#leader = leader;
  }

  /** A silent node costs a timeout at each try, so it goes further back each time. */
  failed(node: Node, silent: boolean): void {
    const before = this.#failures.get(node)?.penaltyMs ?? 0;
    const penaltyMs = silent ? Math.min(2 * before || 1000, MAX_PENALTY_MS) : 0;
    this.#failures.set(node, { until: now() + penaltyMs, penaltyMs });
    const ignoreMs = silent && node === this.#leader ? IGNORE_SILENT_LEADER_MS : IGNORE_HINTS_MS;
    this.#ignoreHintsUntil.set(node, Math.max(now() + ignoreMs, this.#ignoreHintsUntil.get(node) ?? 0));
    if (this.#current === node) this.#current = undefined;
    if (this.#lastAnswered === node) this.#lastAnswered = undefined;
    for (const endpoint of this.#endpoints) void endpoint.refresh(LOOKUP_AFTER_FAILURE_MS);
  }
}
