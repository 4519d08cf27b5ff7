import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { ATTEMPT_MS, type Cluster, MAX_STRETCH, post, type Reply } from "./cluster.js";
import { OutcomeUnknownError, refusedAs, warn } from "./errors.js";
import { type Message, NetworkError, type Node } from "./node.js";
import { stand } from "./queue.js";
import { backoffMs, duration, sleep } from "./time.js";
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
  /** Ends the wait, or aborts the work's signal. */
  signal?: AbortSignal | undefined;
}

export type Grant = Reply<Schemas["Acquired"]>;

/** How long a release or a cancel is retried. */
export const CLEANUP_MS = 10_000;
const MAX_REQUEST_WAIT_MS = 300_000;

/** Gets a lease. A waiter that has lost its place queues again, for what is left of its wait. */
export async function acquire(cluster: Cluster, name: string, options: LeaseOptions): Promise<Grant> {
  const { signal, slots, take, metadata, holder = `${hostname()}/${process.pid}` } = options;
  if (![slots, take].every((count) => count === undefined || Number.isInteger(count)))
    throw new RangeError("slots and take must be whole numbers");
  const ttl_ms = duration("ttlMs", options.ttlMs ?? 10_000, 100, 86_400_000);
  const grace_ms = duration("graceMs", options.graceMs ?? 0, 0, 60_000);
  const waitMs = duration("waitMs", options.waitMs ?? 0, 0, Infinity);
  const request: Schemas["AcquireRequest"] = { holder, ttl_ms, grace_ms, slots, take, metadata: { ...metadata } };
  const path = `/v1/leases/${escape(name)}`;
  const end = performance.now() + waitMs;
  const leftMs = () => Math.max(0, Math.ceil(end - performance.now()));

  // An acquire is not hedged: a node may cancel a delivered grant when a repeat of its request is abandoned.
  // Instead its timeouts double after each attempt that it gives up.
  let stretch = 1;
  async function exchange(node: Node, message: Message, signal: AbortSignal) {
    const wait_ms = Math.min(leftMs(), MAX_REQUEST_WAIT_MS);
    try {
      if (wait_ms === 0) return await node.exchange(message, stretch * ATTEMPT_MS, signal);
      const { body } = post("", { ...request, wait_ms });
      return await stand(node, { ...message, body }, wait_ms, stretch, cluster.settings.credentials, signal);
    } catch (error) {
      if (error instanceof NetworkError && error.silent) stretch = Math.min(2 * stretch, MAX_STRETCH);
      throw error;
    }
  }

  for (let places = 1; ; places++) {
    const key = randomUUID();
    try {
      return await cluster.call<Schemas["Acquired"]>({
        ...post(`${path}/acquire`, request),
        what: `acquire ${name}`,
        expect: "token",
        key,
        signals: [signal],
        patienceMs: leftMs() + cluster.settings.patienceMs,
        exchange,
      });
    } catch (error) {
      if (error instanceof OutcomeUnknownError) await cancel(cluster, name, key);
      signal?.throwIfAborted();
      // During an outage, the cluster can end a wait that is longer than it was told, or grant and expire the lease.
      const placeLost =
        refusedAs(error, "cancelled", "lease_lost") || (refusedAs(error, "lease_held") && waitMs > MAX_REQUEST_WAIT_MS);
      if (!placeLost || leftMs() === 0) throw error;
      await sleep(backoffMs(places), signal);
    }
  }
}

/** Gives back the place or the lease that an acquire may have got, or may still get. */
async function cancel(cluster: Cluster, name: string, key: string): Promise<void> {
  try {
    const message = post(`/v1/leases/${escape(name)}/cancel`, {});
    await cluster.call<Schemas["Cancelled"]>({
      ...message,
      what: `cancel ${name}`,
      expect: "cancelled",
      key,
      patienceMs: CLEANUP_MS,
    });
  } catch (error) {
    warn("could not cancel an abandoned acquire, so its lease may be held until its TTL ends", error);
  }
}
