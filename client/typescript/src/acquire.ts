// Acquires a lease, waiting in the cluster's queue if need be. This file also has the calls that release a lease and
// that cancel an acquire.

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { ATTEMPT_MS, type Cluster, MAX_STRETCH, post, type Reply } from "./cluster.js";
import { OutcomeUnknownError, type RefusedError, refusedAs } from "./errors.js";
import type { HookQueue, Hooks } from "./hooks.js";
import { enclosingTokens } from "./nesting.js";
import { type Message, NetworkError, type Node } from "./node.js";
import { Outage } from "./outage.js";
import { stand } from "./queue.js";
import { Scope } from "./scope.js";
import { crowded, Seat } from "./seat.js";
import { Term } from "./term.js";
import { backoffMs, duration, now, type Signal, sleep } from "./time.js";
import { escape, type Schemas } from "./wire.js";

export interface LeaseOptions {
  /** How long the lease outlives its last renewal, from 100 ms to a day. Default: 10 seconds. */
  ttlMs?: number | undefined;
  /** How long to wait in the queue. Infinity also outlasts outages. Default: 0, so a held lease is refused at once. */
  waitMs?: number | undefined;
  /** A human-readable label of the holder. Default: the host's name and the process ID. */
  holder?: string | undefined;
  /** Labels that the cluster shows with the lease. */
  metadata?: Record<string, string> | undefined;
  /** How many slots a shared lease has. Default: 1. */
  slots?: number | undefined;
  /** How many of the slots this holder takes. Default: 1. */
  take?: number | undefined;
  /** How long nobody gets the lease after it has expired. Default: 0. */
  graceMs?: number | undefined;
  /** Callbacks for the events of this lease. They are called after the client's hooks. */
  hooks?: Hooks | undefined;
  /** Aborting it ends the wait for the lease or, once the work runs, aborts the work's signal. */
  signal?: AbortSignal | undefined;
}

/** The cluster's answer to a successful acquire. */
export type Grant = Reply<Schemas["Acquired"]>;

/** How long a release or a cancel is retried. */
export const CLEANUP_MS = 10_000;
/** The longest wait that one request asks for. A longer wait takes several requests. */
const MAX_REQUEST_WAIT_MS = 300_000;

/**
 * Reports whether an acquire was refused only because it did not wait, or did not wait long enough: the lease is held
 * ("lease_held"), or is held with another number of slots than was asked for ("slots_differ").
 */
function wouldQueue(error: unknown): error is RefusedError {
  return refusedAs(error, "lease_held", "slots_differ");
}

/**
 * Acquires one lease, which may take several acquire calls. If the waiter loses its place in the queue, or its grant
 * has expired when it arrives, it queues again for the rest of its wait (C9).
 */
export class Acquisition {
  readonly #cluster: Cluster;
  readonly #name: string;
  readonly #path: string;
  readonly #request: Schemas["AcquireRequest"];
  readonly #signal: Signal | undefined;
  readonly #waitMs: number;
  readonly #began = now();
  // The multiplier of the timeouts, which doubles after each attempt that times out. Other calls are hedged instead:
  // they keep an overdue attempt open while they retry. An acquire is not, because a node may cancel a grant that it
  // has already delivered when the client abandons another attempt of the same request.
  #stretch = 1;

  constructor(cluster: Cluster, name: string, options: LeaseOptions) {
    const { signal, slots, take, metadata, holder = `${hostname()}/${process.pid}` } = options;
    if (![slots, take].every((count) => count === undefined || Number.isInteger(count)))
      throw new RangeError("slots and take must be whole numbers");
    const ttl_ms = duration("ttlMs", options.ttlMs ?? 10_000, 100, 86_400_000);
    const grace_ms = duration("graceMs", options.graceMs ?? 0, 0, 60_000);
    this.#waitMs = duration("waitMs", options.waitMs ?? 0, 0, Infinity);
    this.#request = { holder, ttl_ms, grace_ms, slots, take, metadata: { ...metadata } };
    this.#path = `/v1/leases/${escape(name)}/acquire`;
    this.#cluster = cluster;
    this.#name = name;
    this.#signal = signal;
  }

  get elapsedMs(): number {
    return now() - this.#began;
  }

  /** How much of the wait remains. */
  get #leftMs(): number {
    return Math.max(0, Math.ceil(this.#waitMs - this.elapsedMs));
  }

  /** Acquires the lease, and returns the grant. It throws the cluster's refusal if the wait times out. */
  async run(hooks: HookQueue): Promise<Grant> {
    // A waiting request gets no answer until it is granted, so it doesn't reveal that the lease is held. Therefore
    // first ask without waiting (#ask(false)) in these cases:
    // - The caller doesn't want to wait.
    // - The hook `waiting` is set, which must be called if the lease is held.
    // - The calling task already holds this lease, with `ownTokens`, and may need a warning.
    // - Many acquires of this process are waiting (`crowded`), so one for a free lease should not join them.
    const ownTokens = enclosingTokens(this.#name);
    if (this.#waitMs === 0 || hooks.has("waiting") || ownTokens.length > 0 || crowded()) {
      try {
        const grant = await this.#ask(false);
        if (grant) return grant;
      } catch (error) {
        if (!wouldQueue(error) || this.#leftMs === 0) throw error;
        this.#warnIfOwn(error, ownTokens);
        hooks.call("waiting", this.#name);
      }
    }
    const waiting = new Scope(this.#signal);
    // During the wait, keep connections to the spare nodes open, to be ready for a failover.
    const stopWarming = this.#cluster.warmer.keep();
    try {
      return await this.#wait(waiting.signal);
    } finally {
      stopWarming();
      waiting.abort();
    }
  }

  /**
   * Waits for the lease. A waiting request keeps a connection open, so the process allows only a limited number of
   * them. A "seat" is the permission to send one. With a seat, the waiter joins the cluster's queue. Without one, it
   * only polls for the lease.
   */
  async #wait(signal: Signal): Promise<Grant> {
    const seat = new Seat(`${this.#cluster.settings.endpoints.join()} ${this.#name}`, this.#leftMs, signal);
    // `places` counts the rounds, for the backoff. seat.turn() resolves when the waiter has a seat (seat.taken), when
    // it is time to poll, or when the wait has ended.
    for (let places = 1; ; places++) {
      await seat.turn();
      const queues = seat.taken;
      try {
        const grant = await this.#ask(queues);
        if (grant) return grant;
      } catch (error) {
        // `early` means that the cluster may have refused before the end of the caller's wait. That happens in two
        // cases:
        // - The request was a poll, which doesn't wait.
        // - The wait is longer than MAX_REQUEST_WAIT_MS. The cluster knows only that much of it, and times the waiter
        //   out if an outage keeps the client from resending the request.
        // Ask again only if waiting could help, the refusal was early, and some of the wait remains.
        const early = !queues || this.#waitMs > MAX_REQUEST_WAIT_MS;
        if (!wouldQueue(error) || !early || this.#leftMs === 0) throw error;
      }
      if (queues) await sleep(backoffMs(places), signal);
    }
  }

  /**
   * Makes one acquire call with a new idempotency key. If `queues` is true, the call waits in the cluster's queue. It
   * returns undefined if the caller should ask again: the place in the queue or the grant was lost, and some of the
   * wait remains.
   */
  async #ask(queues: boolean): Promise<Grant | undefined> {
    const cluster = this.#cluster;
    const key = randomUUID();
    const what = `acquire ${this.#name}`;
    let grant: Grant;
    try {
      grant = await cluster.call<Schemas["Acquired"]>({
        ...post(this.#path, this.#request),
        what,
        // `expect` names a field by which the cluster's answer is told from a proxy's.
        expect: "expires_in_ms",
        key,
        purpose: queues ? "wait" : "call",
        signals: [this.#signal],
        patienceMs: this.#leftMs + cluster.settings.patienceMs,
        // A wait logs a lasting outage. An endless wait also retries after a proxy's 404 (`awaitsRoute`).
        outage: this.#waitMs > 0 ? new Outage(cluster, what) : undefined,
        awaitsRoute: this.#waitMs === Infinity,
        exchange: (node, message, signal) => this.#exchange(node, message, signal),
      });
    } catch (error) {
      if (error instanceof OutcomeUnknownError) await cancel(cluster, this.#name, key);
      this.#signal?.throwIfAborted();
      // The cluster has removed the waiter ("cancelled"), or the lease that it granted has ended ("lease_lost").
      if (refusedAs(error, "cancelled", "lease_lost") && this.#leftMs > 0) return undefined;
      throw error;
    }
    // Return the grant if it is still valid (Term computes its remaining time), or if there is no time left to get
    // another.
    if (new Term(grant.document, grant.sent).leftMs > 0 || this.#leftMs === 0) return grant;
    cluster.settings.log.repeated(
      "late grant",
      `the grant of ${this.#name} had run out when it arrived, so the call queues again`,
    );
    // With a patience of 0, the release is retried only at untried nodes, and only while it could not be sent.
    await release(cluster, grant.document, 0).catch(() => undefined); // it is about to expire anyway
    return undefined;
  }

  /** Sends one attempt of the acquire. It returns undefined if the request is still waiting and must be resent. */
  async #exchange(node: Node, message: Message, signal: Signal) {
    const wait_ms = message.purpose === "wait" ? Math.min(this.#leftMs, MAX_REQUEST_WAIT_MS) : 0;
    try {
      if (wait_ms === 0) return await node.exchange(message, this.#stretch * ATTEMPT_MS, signal);
      // Only the body is needed, so the path is empty. `stand` sends the waiting request, and checks meanwhile that the
      // node is alive.
      const { body } = post("", { ...this.#request, wait_ms });
      return await stand(this.#cluster, node, { ...message, body }, wait_ms, this.#stretch, signal);
    } catch (error) {
      // `silent` means that the attempt timed out or was aborted. MAX_STRETCH caps the multiplier.
      if (error instanceof NetworkError && error.silent) this.#stretch = Math.min(2 * this.#stretch, MAX_STRETCH);
      throw error;
    }
  }

  /**
   * Logs a warning if the caller itself holds the lease that it is about to wait for (C22). That is not an error,
   * because the work may legitimately start a task that queues for the same lease.
   */
  #warnIfOwn({ problem }: RefusedError, ownTokens: number[]): void {
    const holderToken = problem?.code === "lease_held" ? problem.holder_token : undefined;
    const shared = (this.#request.slots ?? 1) > 1 || problem?.code === "slots_differ"; // the refusal does not name every holder
    const own = ownTokens.find((token) => shared || token === holderToken);
    if (own === undefined) return;
    this.#cluster.settings.log.repeated(
      `own ${own}`,
      `this task is waiting for a lease that it holds: ${this.#name} (token ${own}). If the holder awaits it, neither can go on`,
    );
  }
}

/** Releases a lease, and reports whether the token still held it. */
export async function release(cluster: Cluster, { name, token }: Schemas["Acquired"], patienceMs: number): Promise<boolean> {
  const { document } = await cluster.call<Schemas["Released"]>({
    ...post(`/v1/leases/${escape(name)}/release`, { token }),
    what: `release ${name}`,
    expect: "released",
    purpose: "release",
    patienceMs,
  });
  return document.released;
}

/**
 * Cancels the acquire with this idempotency key, whose outcome is unknown. The cluster removes the waiter, or releases
 * the grant, also if the acquire arrives later. A failure is only logged.
 */
async function cancel(cluster: Cluster, name: string, key: string): Promise<void> {
  try {
    const message = post(`/v1/leases/${escape(name)}/cancel`, {});
    await cluster.call<Schemas["Cancelled"]>({
      ...message,
      what: `cancel ${name}`,
      expect: "cancelled",
      purpose: "release",
      key,
      patienceMs: CLEANUP_MS,
    });
  } catch (error) {
    cluster.settings.log.notice("could not cancel an abandoned acquire, so its lease may be held until its TTL ends", error);
  }
}
