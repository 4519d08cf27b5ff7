import { Endpoint } from "./endpoint.js";
import { describe, isAccessDenied, NetworkDeniedError } from "./errors.js";
import { NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import type { Settings } from "./settings.js";
import { now, type Signal, timeout } from "./time.js";

// How often DNS names are looked up, and how often after a failure or while a name has no address.
const LOOKUP_EVERY_MS = 30_000;
const LOOKUP_AFTER_FAILURE_MS = 1000;
/** How long `pick` waits for DNS when no address is known. */
const LOOKUP_WAIT_MS = 1500;
/** An unresponsive node gets a penalty: it is ranked as if it had failed that much later. This is the greatest one. */
const MAX_PENALTY_MS = 8000;
const MAX_SPARES = 4;
/**
 * A "hint" is a header by which an answer names the Raft leader. After a node has failed, hints that name it are
 * ignored for this long.
 */
const IGNORE_HINTS_MS = 10_000;
/**
 * Replaces IGNORE_HINTS_MS for a leader to which the client had moved, and which then stopped answering. Such a node
 * may look ready again and then hang again, which costs a timeout each time.
 */
const IGNORE_SILENT_LEADER_MS = 300_000;

/**
 * Chooses the node for each attempt. It keeps using one node until that node fails, or the client follows a hint: an
 * answer's header that names the Raft leader (leader.ts). After a failure, it chooses the node that has had the longest
 * time to recover.
 */
export class Pool {
  /** The endpoints that the user has configured. */
  readonly configured: Endpoint[];
  /**
   * The endpoints that were learned from the cluster (members.ts). Configured nodes that have not failed are preferred.
   */
  members: Endpoint[] = [];
  /**
   * Until this time, the client assumes that its network works, because one node answered a ping while another was
   * silent. Only silence.ts reads it, to avoid further pings.
   */
  checkedUntil = -Infinity;
  /** How many calls have been answered. silence.ts uses it to see whether an answer arrived during a ping. */
  answers = 0;
  /** Whether a node has ever answered a call, a poll or a watch. */
  worked = false;
  /**
   * For each node that has failed since it last answered: its penalty, and the time of its last failure plus the
   * penalty.
   */
  readonly #failures = new WeakMap<Node, { until: number; penaltyMs: number }>();
  readonly #ignoreHintsUntil = new WeakMap<Node, number>();
  /** The node in use. It is undefined at first, and after that node has failed. */
  #current: Node | undefined;
  /** The node to which the client last moved because of a hint. */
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

  /** The spares: the nodes with TLS that would be tried next if the node in use failed. The Warmer connects to them. */
  get spares(): Node[] {
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    const usesConfigured = !this.#current || configured.includes(this.#current);
    // If several nodes are configured, and the client uses one of them or none yet, only those are spares. Otherwise
    // the learned members are, too.
    const candidates = configured.length > 1 && usesConfigured ? configured : this.nodes;
    const others = candidates.filter((node) => node !== this.#current && node.url.protocol === "https:");
    return this.#inTurn(others).slice(0, MAX_SPARES);
  }

  /** Returns all nodes but this one, in the order in which they would be tried. */
  othersInTurn(node: Node): Node[] {
    return this.#inTurn(this.nodes.filter((other) => other !== node));
  }

  #inTurn(nodes: Node[]): Node[] {
    return nodes.sort((a, b) => this.#rank(a) - this.#rank(b));
  }

  /** Returns the time of the node's last failure plus its penalty, or 0 if it has none. Lower ranks are tried first. */
  #rank(node: Node): number {
    return this.#failures.get(node)?.until ?? 0;
  }

  /**
   * If the node in use has closed all its connections, as in a restart, returns a spare that has a working connection.
   * Switching to that spare saves a TLS handshake.
   */
  #connectedSpare(): Node | undefined {
    // Switch only if the node in use has given the latest answer, so it had a connection, and now has none.
    if (!this.#current || this.#current !== this.#lastAnswered || this.#current.connected) return undefined;
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    // Leave a configured endpoint only for another configured one, because it may be a gateway that must not be
    // bypassed.
    const allowed = configured.includes(this.#current) ? this.spares.filter((node) => configured.includes(node)) : this.spares;
    // The spare must have an idle connection, and must have answered (heardAt) since its last failure and penalty.
    return allowed.find((node) => node.hasIdleConnection && node.heardAt > this.#rank(node));
  }

  /**
   * Returns the node for the next attempt. DNS lookups run in the background, and this waits for them only while no
   * address is known. It throws a NetworkError if there still is none.
   */
  async pick(signal: Signal): Promise<Node> {
    // `refresh` starts a lookup if the last one is older than its argument, and returns the running lookup, if any.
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
    const denied = this.configured.find(({ error }) => isAccessDenied(error));
    if (denied) throw new NetworkDeniedError(denied.error);
    const reasons = this.configured.map(({ url, error }) => describe(error ?? `no name server has answered for ${url.hostname}`));
    // The two flags say that nothing was sent, and that this is no timeout.
    throw new NetworkError(reasons.join("; "), false, false);
  }

  /** Records that a node has answered a call. */
  answered(node: Node): void {
    this.#failures.delete(node);
    this.#lastAnswered = node;
    this.answers++;
    this.worked = true;
    this.checkedUntil = -Infinity; // the next timeout may have another cause, so the network must be checked again
  }

  /**
   * Returns the nodes to which the client may move, after the node `from` has named `leaderUrl` as the leader. Only
   * known nodes qualify, so that no credentials go to an unknown URL. The list is empty unless `from` is the node in
   * use.
   */
  hinted(from: Node, leaderUrl: string): Node[] {
    if (from !== this.#current || from.isAt(leaderUrl)) return [];
    const configured = this.configured.flatMap((endpoint) => endpoint.nodes);
    // Leave a configured endpoint only for another configured one, because it may be a gateway that must not be
    // bypassed.
    const allowed = configured.includes(from) ? configured : this.nodes;
    const named = allowed.filter((node) => node.isAt(leaderUrl) && node.url.protocol === from.url.protocol);
    return named.filter((node) => now() >= (this.#ignoreHintsUntil.get(node) ?? 0));
  }

  /** Makes the leader the node in use, unless the client has left `from` in the meantime. */
  moveToLeader(from: Node, leader: Node): void {
    if (this.#current !== from) return;
    this.#current = leader;
    this.#leader = leader;
  }

  /**
   * Records that a node has failed, and stops using it. `silent` means that it did not answer in time. Each attempt at
   * such a node costs a timeout, so it gets a penalty, which doubles each time and moves it further back in the order.
   */
  failed(node: Node, silent: boolean): void {
    const before = this.#failures.get(node)?.penaltyMs ?? 0;
    // The first penalty is one second.
    const penaltyMs = silent ? Math.min(2 * before || 1000, MAX_PENALTY_MS) : 0;
    this.#failures.set(node, { until: now() + penaltyMs, penaltyMs });
    const ignoreMs = silent && node === this.#leader ? IGNORE_SILENT_LEADER_MS : IGNORE_HINTS_MS;
    this.#ignoreHintsUntil.set(node, Math.max(now() + ignoreMs, this.#ignoreHintsUntil.get(node) ?? 0));
    if (this.#current === node) this.#current = undefined;
    if (this.#lastAnswered === node) this.#lastAnswered = undefined;
    for (const endpoint of this.#endpoints) void endpoint.refresh(LOOKUP_AFTER_FAILURE_MS);
  }
}
