import { authorization } from "./credentials.js";
import { Endpoint } from "./endpoint.js";
import { type Answer, NetworkError, type Node } from "./node.js";
import type { Pool } from "./pool.js";
import { Scope } from "./scope.js";
import { baseUrl, type Settings } from "./settings.js";
import { now, type Signal, sleep } from "./time.js";
import type { Warmer } from "./warmer.js";
import { parse, type Schemas } from "./wire.js";

const MAX_MEMBERS = 64;
const REQUEST_MS = 5000;
// A program that makes one quick call needs no members. And polling goes on for this long after the last call.
const SHORT_USE_MS = 100;
// While renewals take this long, polls give way to them, and come only after the long pause.
const SLOW_RENEWAL_MS = 250;
const LONG_PAUSE_MS = 20_000;
// A poll waits for a busy connection, so that a slow node gets no handshake for its sake.
const MAX_BUSY_WAIT_MS = 5000;
const BUSY_CHECK_MS = 100;
/** For how long a renewal vouches for the members. */
const DIGEST_MS = 5000;

/** Pauses that double. */
class Schedule {
  next = 0;
  #pauseMs = 250;

  constructor(readonly maxMs: number) {}

  advance(): void {
    this.#pauseMs = Math.min(2 * this.#pauseMs, this.maxMs);
    this.next = now() + this.#pauseMs;
  }
}

/** Follows the cluster's members while the client is in use, so that it outlives the nodes that it was given. */
export class Members {
  readonly #pool: Pool;
  readonly #settings: Settings;
  readonly #warmer: Warmer;
  readonly #polls = new Schedule(5000);
  #probes = new Schedule(600_000);
  #told = { cluster: "", index: 0, urls: [] as string[] };
  #addresses: string[] = [];
  /** The digest of the members in #told, and when a renewal last had the same. An older node sends none. */
  #digest: Answer["headers"][string];
  #confirmedAt = -Infinity;
  #hurried = false;
  #anyLeft = false;
  #users = 0;
  #polling = new Scope();
  #polledAt = -Infinity;
  #renewalsSlow = false;
  #lastUsed = 0;
  #lingering = false;

  constructor(pool: Pool, settings: Settings, warmer: Warmer) {
    this.#pool = pool;
    this.#settings = settings;
    this.#warmer = warmer;
    this.#polling.abort(); // a new client is idle
  }

  /** Aborts when the client falls idle. It ends background requests, which would keep the process alive. */
  get inUse(): Signal {
    return this.#polling.signal;
  }

  /** Whether the cluster has named a node as a member. Any other may be a gateway that must be used. */
  includes(node: Node): boolean {
    return this.#addresses.some((address) => node.isAt(`${node.url.protocol}//${address}`));
  }

  /** Lets the first poll open a connection. A busy client would otherwise learn the members only after seconds. */
  hurry(): void {
    this.#hurried = true;
  }

  /** Notes how long the latest renewal has taken, with all its attempts. */
  noteRenewal(tookMs: number): void {
    this.#renewalsSlow = tookMs >= SLOW_RENEWAL_MS;
  }

  /** @internal Takes the answer to a renewal, which can make the next poll needless. */
  noteDigest({ headers }: Answer): void {
    const unchanged = this.#digest !== undefined && headers["fencepost-members"] === this.#digest;
    this.#confirmedAt = unchanged ? now() : -Infinity;
  }

  /** Polls until the returned function is called. An idle client sends nothing. */
  follow(): () => void {
    this.#users++;
    if (this.#polling.aborted) {
      this.#polling = new Scope();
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
      const givesWay = this.#renewalsSlow && now() - this.#polledAt < LONG_PAUSE_MS;
      if (!givesWay) await this.#poll(signal).catch(() => undefined); // the next poll may go better
      this.#polls.advance();
    }
  }

  async #awaitConnection(signal: Signal): Promise<Node> {
    const began = now();
    for (;;) {
      const node = await this.#pool.pick(signal);
      const urgent = this.#hurried && this.#polledAt === -Infinity;
      if (!node.busy || urgent || signal.aborted || now() - began >= MAX_BUSY_WAIT_MS) return node;
      await sleep(BUSY_CHECK_MS, signal, { ref: false });
    }
  }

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
    const tookMs = now() - this.#polledAt;
    await credentials.note(token, answer?.status);
    const cluster = answer?.status === 200 ? parse<Schemas["Cluster"]>(answer.body, "nodes") : undefined;
    if (signal.aborted) return;
    // Between renewals, nothing else would leave this node.
    if (!answer || answer.status >= 500 || cluster?.removed) return this.#pool.failed(node, !answer);
    this.#warmer.polled(tookMs, signal);
    if (!cluster?.cluster_id || cluster.nodes.length === 0) return;
    this.#pool.worked = true;
    if (cluster.cluster_id === this.#told.cluster && cluster.index < this.#told.index) return; // this node lags

    this.#addresses = cluster.nodes.slice(0, MAX_MEMBERS).map((member) => member.http_addr);
    const urls = this.#addresses.map((address) => baseUrl(`${node.url.protocol}//${address}`)).sort();
    if (urls.join() !== this.#told.urls.join()) this.#probes = new Schedule(this.#probes.maxMs);
    this.#anyLeft ||= this.#told.urls.some((url) => !urls.includes(url));
    this.#told = { cluster: cluster.cluster_id, index: cluster.index, urls };
    this.#digest = answer.headers["fencepost-members"];
    await this.#verify(signal);
  }

  /** Makes the members usable that answer, if that check is due. */
  async #verify(signal: Signal): Promise<void> {
    const { urls } = this.#told;
    // Several endpoints of which none is a member are gateways. The client stays with them until a member leaves.
    const { configured } = this.#pool;
    const strangers = configured.flatMap((endpoint) =>
      endpoint.nodes.filter((n) => !urls.includes(endpoint.base) && !urls.includes(addressUrl(n))),
    );
    const gateways = configured.length > 1 && strangers.length === configured.flatMap((endpoint) => endpoint.nodes).length;
    if ((gateways && !this.#anyLeft) || now() < this.#probes.next) return;
    const [members] = await Promise.all([
      Promise.all(urls.map((url) => this.#meet(url, signal))),
      ...(this.#anyLeft ? strangers : []).map((stranger) => this.#demoteIfGone(stranger, signal)),
    ]);
    if (!signal.aborted) this.#probes.advance();
    this.#pool.members = members.flat();
  }

  /** An address inside a private network can be nobody's from here, or somebody else's. So it gets no credentials until it has named our cluster. */
  async #meet(url: string, signal: Signal): Promise<Endpoint[]> {
    if (this.#pool.configured.some(({ base }) => base === url)) return [];
    const known = this.#pool.members.filter(({ base }) => base === url);
    if (known.length > 0) return known;
    const endpoint = new Endpoint(url, this.#settings.credentials);
    await endpoint.refresh(0);
    const answers = await Promise.all(endpoint.nodes.map((node) => ask(node, "/livez", signal)));
    return answers.some((answer) => answer?.headers["fencepost-cluster"] === this.#told.cluster) ? [endpoint] : [];
  }

  /** So that a renewal loses no time with it. */
  async #demoteIfGone(node: Node, signal: Signal): Promise<void> {
    const answer = await ask(node, "/readyz", signal);
    if (!signal.aborted && (!answer || answer.status >= 500)) this.#pool.failed(node, true);
  }
}

/** The result is undefined if the node doesn't answer. It throws if the fault is this process's. */
async function ask(node: Node, path: string, signal: Signal, headers = {}): Promise<Answer | undefined> {
  try {
    return await node.exchange({ method: "GET", path, headers, purpose: "check" }, REQUEST_MS, signal);
  } catch (error) {
    if (error instanceof NetworkError && error.local) throw error;
    return undefined;
  }
}

function addressUrl({ url, address }: Node): string {
  return new URL(`${url.protocol}//${address.includes(":") ? `[${address}]` : address}:${url.port}`).origin;
}
