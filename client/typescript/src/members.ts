// Discovers the cluster's members by polling GET /v1/cluster (C10). A member is verified before the client uses it: it
// must answer at its advertised address with this cluster's id.

import { authorization } from "./credentials.js";
import { Endpoint } from "./endpoint.js";
import { describe } from "./errors.js";
import { type Answer, NetworkError, type Node } from "./node.js";
import type { Pool } from "./pool.js";
import { Scope } from "./scope.js";
import { baseUrl, type Settings } from "./settings.js";
import { now, type Signal, sleep } from "./time.js";
import type { Warmer } from "./warmer.js";
import { parse, type Schemas } from "./wire.js";

const MAX_MEMBERS = 64;
const REQUEST_MS = 5000;
// The first poll is delayed by this long, because a program that makes one quick call needs no list of members. Polling
// also continues for this long after the last call.
const SHORT_USE_MS = 100;
// While renewals take at least SLOW_RENEWAL_MS, polls are LONG_PAUSE_MS apart, to spare the cluster.
const SLOW_RENEWAL_MS = 250;
const LONG_PAUSE_MS = 20_000;
// A poll waits up to this long for a busy connection to become idle, so that it costs a slow node no TLS handshake.
const MAX_BUSY_WAIT_MS = 5000;
const BUSY_CHECK_MS = 100;
/** For how long polls are skipped after a renewal's answer has shown that the members are unchanged. */
const DIGEST_MS = 5000;

/** Schedules a repeated task with pauses that double, up to maxMs. */
class Schedule {
  /** When the task is due next. */
  next = 0;
  #pauseMs = 250;

  constructor(readonly maxMs: number) {}

  advance(): void {
    this.#pauseMs = Math.min(2 * this.#pauseMs, this.maxMs);
    this.next = now() + this.#pauseMs;
  }
}

/**
 * Keeps the pool's list of members up to date while the client is in use, so that the client keeps working after its
 * configured nodes have been replaced. Each poll also lets the Warmer ping a spare, to keep a connection to it.
 */
export class Members {
  readonly #pool: Pool;
  readonly #settings: Settings;
  readonly #warmer: Warmer;
  readonly #polls = new Schedule(5000);
  /** When to verify the members next. The schedule starts again when the list changes. */
  #probes = new Schedule(600_000);
  /** The newest list of members: the cluster's id, the index at which it was read, and the members' sorted URLs. */
  #told = { cluster: "", index: 0, urls: [] as string[] };
  /** The members' advertised addresses, as host:port. */
  #addresses: string[] = [];
  /** A hash of the list in #told, from the header Fencepost-Members. Answers to renewals have that header, too. */
  #digest: Answer["headers"][string];
  /** When a renewal's answer last had the same digest. */
  #confirmedAt = -Infinity;
  /** Whether `hurry` was called. */
  #hurried = false;
  /** Whether a member has ever left the list. */
  #anyLeft = false;
  /** How many callers of `follow` still need the polling. */
  #users = 0;
  #polling = new Scope();
  #polledAt = -Infinity;
  #renewalsSlow = false;
  #lastUsed = 0;
  /** Whether #linger is running. */
  #lingering = false;

  constructor(pool: Pool, settings: Settings, warmer: Warmer) {
    this.#pool = pool;
    this.#settings = settings;
    this.#warmer = warmer;
    this.#polling.abort(); // a new client is idle
  }

  /**
   * A signal that aborts when the client becomes idle. It ends background requests, which would keep the process alive.
   */
  get inUse(): Signal {
    return this.#polling.signal;
  }

  /**
   * Reports whether the cluster lists the node as a member. Any other node may be a gateway that must not be bypassed.
   */
  includes(node: Node): boolean {
    return this.#addresses.some((address) => node.isAt(`${node.url.protocol}//${address}`));
  }

  /**
   * Lets the first poll open a new connection, instead of waiting for an idle one. A busy client would otherwise learn
   * the members only after several seconds.
   */
  hurry(): void {
    this.#hurried = true;
  }

  /** Records how long the latest renewal took, with all its attempts. */
  noteRenewal(tookMs: number): void {
    this.#renewalsSlow = tookMs >= SLOW_RENEWAL_MS;
  }

  /** @internal Takes the answer to a renewal. If its members digest is unchanged, the next poll can be skipped. */
  noteDigest({ headers }: Answer): void {
    const unchanged = this.#digest !== undefined && headers["fencepost-members"] === this.#digest;
    this.#confirmedAt = unchanged ? now() : -Infinity;
  }

  /**
   * Marks the client as in use, and keeps polling until the returned function is called. An idle client sends nothing.
   */
  follow(): () => void {
    this.#users++;
    if (this.#polling.aborted) {
      this.#polling = new Scope();
      // `next` is 0 only at the client's first use, so this delays only the first poll.
      this.#polls.next ||= now() + SHORT_USE_MS;
      void this.#run(this.#polling.signal);
    }
    return () => {
      this.#users--;
      this.#lastUsed = now();
      if (this.#users === 0 && !this.#lingering) void this.#linger();
    };
  }

  /** Stops the polling, unless the client is used again soon. */
  async #linger(): Promise<void> {
    this.#lingering = true;
    while (this.#users === 0 && now() < this.#lastUsed + SHORT_USE_MS) {
      await sleep(this.#lastUsed + SHORT_USE_MS - now(), undefined, { ref: false });
    }
    this.#lingering = false;
    if (this.#users > 0) return;
    this.#polling.abort();
    this.#renewalsSlow = false;
  }

  async #run(signal: Signal): Promise<void> {
    for (;;) {
      await sleep(this.#polls.next - now(), signal, { ref: false });
      if (signal.aborted) return;
      // Skip this poll if renewals are slow, and the last poll was recent.
      const givesWay = this.#renewalsSlow && now() - this.#polledAt < LONG_PAUSE_MS;
      if (!givesWay) await this.#poll(signal).catch(() => undefined); // the next poll may go better
      this.#polls.advance();
    }
  }

  /** Returns the node to poll. If all its connections are busy, this first waits a while for one to become idle. */
  async #awaitConnection(signal: Signal): Promise<Node> {
    const began = now();
    for (;;) {
      const node = await this.#pool.pick(signal);
      const urgent = this.#hurried && this.#polledAt === -Infinity;
      if (!node.busy || urgent || signal.aborted || now() - began >= MAX_BUSY_WAIT_MS) return node;
      await sleep(BUSY_CHECK_MS, signal, { ref: false });
    }
  }

  /**
   * Fetches the list of members, unless a recent renewal has confirmed it. In both cases, the Warmer may then ping a
   * spare, and the members are verified if that is due.
   */
  async #poll(signal: Signal): Promise<void> {
    if (now() - this.#confirmedAt < DIGEST_MS && !this.#renewalsSlow) {
      this.#polledAt = now();
      this.#warmer.warm(signal);
      return this.#verify(signal);
    }
    const node = await this.#awaitConnection(signal);
    const { credentials } = this.#settings;
    await credentials.refresh();
    const { token } = credentials;
    this.#polledAt = now();
    const answer = await ask(node, "/v1/cluster?consistency=stale", signal, {
      ...authorization(token),
      prefer: "return=minimal",
    });
    if (answer instanceof NetworkError) {
      // Report the failure to the pool. Between renewals, no other request would make the client leave this node.
      if (!signal.aborted) this.#pool.failed(node, answer.silent);
      return;
    }
    const tookMs = now() - this.#polledAt;
    await credentials.note(token, answer.status);
    const cluster = answer.status === 200 ? parse<Schemas["Cluster"]>(answer.body, "nodes") : undefined;
    if (signal.aborted) return;
    // A node has also failed if it says that it was `removed` from the cluster. `false` says that this is no timeout.
    if (answer.status >= 500 || cluster?.removed) return this.#pool.failed(node, false);
    this.#warmer.polled(tookMs, signal);
    if (!cluster?.cluster_id || cluster.nodes.length === 0) return;
    // Record that the client has reached the cluster at least once.
    this.#pool.worked = true;
    if (cluster.cluster_id === this.#told.cluster && cluster.index < this.#told.index) return; // an outdated list

    this.#addresses = cluster.nodes.slice(0, MAX_MEMBERS).map((member) => member.http_addr);
    const urls = this.#addresses.map((address) => baseUrl(`${node.url.protocol}//${address}`)).sort();
    if (urls.join() !== this.#told.urls.join()) this.#probes = new Schedule(this.#probes.maxMs);
    this.#anyLeft ||= this.#told.urls.some((url) => !urls.includes(url));
    this.#told = { cluster: cluster.cluster_id, index: cluster.index, urls };
    this.#digest = answer.headers["fencepost-members"];
    await this.#verify(signal);
  }

  /** Verifies the listed members if that is due, and gives the pool those that pass. */
  async #verify(signal: Signal): Promise<void> {
    const { urls } = this.#told;
    // `strangers` are the configured nodes that are not listed as members, by name or by IP address. If there are
    // several endpoints and all their nodes are strangers, they are taken to be gateways. The client then adds no
    // members to the pool, until a member has left the cluster.
    const { configured } = this.#pool;
    const strangers = configured.flatMap((endpoint) =>
      endpoint.nodes.filter((n) => !urls.includes(endpoint.base) && !urls.includes(addressUrl(n))),
    );
    const gateways = configured.length > 1 && strangers.length === configured.flatMap((endpoint) => endpoint.nodes).length;
    if ((gateways && !this.#anyLeft) || now() < this.#probes.next) return;
    // Verify each member. Once a member has left, also check the strangers, since one of them may be that former
    // member.
    const [members] = await Promise.all([
      Promise.all(urls.map((url) => this.#meet(url, signal))),
      ...(this.#anyLeft ? strangers : []).map((stranger) => this.#demoteIfGone(stranger, signal)),
    ]);
    if (!signal.aborted) this.#probes.advance();
    this.#pool.members = members.flat();
  }

  /**
   * Verifies the member at this URL. It returns the member's endpoint, or an empty list if the member is configured
   * already or fails the check.
   *
   * From where the client runs, a private address may be unreachable, or belong to another server. So the address gets
   * no credentials until it has answered with our cluster's id.
   */
  async #meet(url: string, signal: Signal): Promise<Endpoint[]> {
    if (this.#pool.configured.some(({ base }) => base === url)) return [];
    const known = this.#pool.members.filter(({ base }) => base === url);
    if (known.length > 0) return known;
    const endpoint = new Endpoint(url, this.#settings.credentials);
    // Look up its addresses now, if the host is a name.
    await endpoint.refresh(0);
    const answers = await Promise.all(endpoint.nodes.map((node) => ask(node, "/livez", signal)));
    const clusters = answers.flatMap((answer) => (answer instanceof NetworkError ? [] : [answer.headers["fencepost-cluster"]]));
    return clusters.includes(this.#told.cluster) ? [endpoint] : [];
  }

  /** Marks the node as unresponsive if /readyz gets no answer or a 5xx, so that no renewal loses time on it. */
  async #demoteIfGone(node: Node, signal: Signal): Promise<void> {
    const answer = await ask(node, "/readyz", signal);
    if (!signal.aborted && (answer instanceof NetworkError || answer.status >= 500)) this.#pool.failed(node, true);
  }
}

/**
 * Sends a GET request, and returns the error if the node doesn't answer. It throws only if the fault lies in this
 * process.
 */
async function ask(node: Node, path: string, signal: Signal, headers = {}): Promise<Answer | NetworkError> {
  try {
    return await node.exchange({ method: "GET", path, headers, purpose: "check" }, REQUEST_MS, signal);
  } catch (error) {
    // `true` says that the request may have been sent, and that it was aborted.
    if (!(error instanceof NetworkError)) return new NetworkError(describe(error), true, true);
    if (error.local) throw error;
    return error;
  }
}

/** Returns the node's origin, with its IP address in place of the host name. */
function addressUrl({ url, address }: Node): string {
  return new URL(`${url.protocol}//${address.includes(":") ? `[${address}]` : address}:${url.port}`).origin;
}
