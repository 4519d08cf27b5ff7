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
  /** A label for people. Default: the host's name and the process ID. */
  holder?: string | undefined;
  /** Shown with the lease. */
  metadata?: Record<string, string> | undefined;
  /** How many slots a shared lease has. Default: 1. */
  slots?: number | undefined;
  /** How many of them this holder takes. Default: 1. */
  take?: number | undefined;
  /** How long nobody gets the lease after it has expired. Default: 0. */
  graceMs?: number | undefined;
  /** Are told what happens to this lease, after those of the client. */
  hooks?: Hooks | undefined;
  /** Ends the wait, or aborts the work's signal. */
  signal?: AbortSignal | undefined;
}

export type Grant = Reply<Schemas["Acquired"]>;

/** How long a release or a cancel is retried. */
export const CLEANUP_MS = 10_000;
const MAX_REQUEST_WAIT_MS = 300_000;

/** Whether an acquire was refused only because it did not wait, or not for long enough. */
function wouldQueue(error: unknown): error is RefusedError {
  return refusedAs(error, "lease_held", "slots_differ");
}

/** Gets a lease. A waiter that has lost its place, or whose grant came too late, queues again for the rest of its wait. */
export class Acquisition {
  readonly #cluster: Cluster;
  readonly #name: string;
  readonly #path: string;
  readonly #request: Schemas["AcquireRequest"];
  readonly #signal: Signal | undefined;
  readonly #waitMs: number;
  readonly #began = now();
  // An acquire is not hedged: a node may cancel a delivered grant when a repeat of its request is abandoned.
  // Instead its timeouts double after each attempt that it gives up.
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

  get #leftMs(): number {
    return Math.max(0, Math.ceil(this.#waitMs - this.elapsedMs));
  }

  async run(hooks: HookQueue): Promise<Grant> {
    // A request that waits doesn't say that it has to. So whoever needs to know asks without a wait first.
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
    const stopWarming = this.#cluster.warmer.keep();
    try {
      return await this.#wait(waiting.signal);
    } finally {
      stopWarming();
      waiting.abort();
    }
  }

  async #wait(signal: Signal): Promise<Grant> {
    const seat = new Seat(`${this.#cluster.settings.endpoints.join()} ${this.#name}`, this.#leftMs, signal);
    for (let places = 1; ; places++) {
      await seat.turn();
      const queues = seat.taken;
      try {
        const grant = await this.#ask(queues);
        if (grant) return grant;
      } catch (error) {
        // During an outage, the cluster can end a wait that is longer than it was told.
        const early = !queues || this.#waitMs > MAX_REQUEST_WAIT_MS;
        if (!wouldQueue(error) || !early || this.#leftMs === 0) throw error;
      }
      if (queues) await sleep(backoffMs(places), signal);
    }
  }

  /** Asks under a new key. The result is undefined if the place or the grant is gone, and there is time to ask again. */
  async #ask(queues: boolean): Promise<Grant | undefined> {
    const cluster = this.#cluster;
    const key = randomUUID();
    const what = `acquire ${this.#name}`;
    let grant: Grant;
    try {
      grant = await cluster.call<Schemas["Acquired"]>({
        ...post(this.#path, this.#request),
        what,
        expect: "expires_in_ms",
        key,
        purpose: queues ? "wait" : "call",
        signals: [this.#signal],
        patienceMs: this.#leftMs + cluster.settings.patienceMs,
        outage: this.#waitMs > 0 ? new Outage(cluster, what) : undefined,
        awaitsRoute: this.#waitMs === Infinity,
        exchange: (node, message, signal) => this.#exchange(node, message, signal),
      });
    } catch (error) {
      if (error instanceof OutcomeUnknownError) await cancel(cluster, this.#name, key);
      this.#signal?.throwIfAborted();
      if (refusedAs(error, "cancelled", "lease_lost") && this.#leftMs > 0) return undefined;
      throw error;
    }
    if (new Term(grant.document, grant.sent).leftMs > 0 || this.#leftMs === 0) return grant;
    cluster.settings.log.repeated(
      "late grant",
      `the grant of ${this.#name} had run out when it arrived, so the call queues again`,
    );
    await release(cluster, grant.document, 0).catch(() => undefined); // it is about to expire anyway
    return undefined;
  }

  async #exchange(node: Node, message: Message, signal: Signal) {
    const wait_ms = message.purpose === "wait" ? Math.min(this.#leftMs, MAX_REQUEST_WAIT_MS) : 0;
    try {
      if (wait_ms === 0) return await node.exchange(message, this.#stretch * ATTEMPT_MS, signal);
      const { body } = post("", { ...this.#request, wait_ms });
      return await stand(this.#cluster, node, { ...message, body }, wait_ms, this.#stretch, signal);
    } catch (error) {
      if (error instanceof NetworkError && error.silent) this.#stretch = Math.min(2 * this.#stretch, MAX_STRETCH);
      throw error;
    }
  }

  /** The call keeps waiting, because work may rightly start a task that queues behind it. */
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

/** Gives back a lease. It says whether the token still held it. */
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

/** Gives back the place or the lease that an acquire may have got, or may still get. */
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
