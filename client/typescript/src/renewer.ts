// Renews the leases of a client, and ends those whose deadline passes (C6). Leases with similar TTLs form a batch,
// which is renewed in one request (C19). Each lease is represented by its Keeper.

import { Causes } from "./causes.js";
import { ATTEMPT_MS, type Cluster, post } from "./cluster.js";
import { FencepostError, refusedAs, RefusedError } from "./errors.js";
import { Hedge } from "./hedge.js";
import type { Keeper } from "./keeper.js";
import { Scope } from "./scope.js";
import { backoffMs, now, sleep, Stopwatch } from "./time.js";
import { escape, type Schemas } from "./wire.js";

// A node's limits for one request.
const MAX_BATCH_LEASES = 1000;
const MAX_BATCH_BYTES = 1_000_000;
/** How many overdue attempts a batch keeps open. */
const MAX_OPEN_RENEWALS = 16;
/**
 * If all TTLs of a batch are at least this long, the first attempt of a renewal carries the header Fencepost-Can-Wait.
 * That lets the leader delay it briefly, and commit it together with other renewals.
 */
const MIN_TTL_TO_WAIT_MS = 1500;
/** The HTTP statuses with which a proxy that restricts paths or sizes refuses a batch. */
const BATCH_REFUSALS = [400, 403, 404, 405, 413];
/** After such a refusal, batches stay smaller for this long. Then the full size is tried again. */
const SMALL_BATCH_MS = 60_000;

/** The answer to a batch, or to the renewal of a single lease. */
type Renewed = Schemas["RenewResult"] & Partial<Schemas["RenewedMany"]>;

/** Assigns the leases of a client to batches, each of which renews its own leases. */
export class Renewer {
  readonly cluster: Cluster;
  readonly #batches = new Set<Batch>();
  readonly #batchOf = new Map<Keeper, Batch>();
  /** The reduced size of batches after a proxy has refused one, and the time since then. */
  #limit: { leases: number; since: Stopwatch } | undefined;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  /** How many leases a batch may have now. */
  get maxLeases(): number {
    return this.#limit && this.#limit.since.elapsedMs < SMALL_BATCH_MS ? this.#limit.leases : MAX_BATCH_LEASES;
  }

  /** Limits batches to this many leases, for the next SMALL_BATCH_MS. */
  limit(leases: number): void {
    this.#limit = { leases: Math.min(leases, this.maxLeases), since: new Stopwatch() };
  }

  /**
   * Puts a lease into a suitable batch, or moves it to one. Leases share a batch only if their TTLs are within a factor
   * of two, so that one short TTL doesn't make all leases renew often.
   *
   * `denied` means that the client is no longer permitted to renew the lease. Such leases get separate batches, because
   * a node refuses a whole batch if one of its leases is not permitted.
   */
  add(keeper: Keeper, denied = false): void {
    const { maxLeases } = this;
    // Leases may share a batch if they agree in the TTL's power of two, in `denied`, and in the limit on the size.
    const group = `${Math.floor(Math.log2(keeper.granted.ttl_ms))} ${denied} ${maxLeases}`;
    if (this.#batchOf.get(keeper)?.group === group) return;
    this.remove(keeper);
    const candidates = maxLeases > 1 ? [...this.#batches] : [];
    const batch =
      candidates.find((batch) => batch.group === group && batch.fits(keeper)) ?? new Batch(this, group, denied, maxLeases);
    this.#batches.add(batch);
    this.#batchOf.set(keeper, batch);
    batch.add(keeper);
  }

  remove(keeper: Keeper): void {
    const batch = this.#batchOf.get(keeper);
    this.#batchOf.delete(keeper);
    batch?.remove(keeper);
    if (batch?.empty) this.#batches.delete(batch);
  }
}

/**
 * Leases that are all renewed together as soon as one of them is due. The batch stops when its last lease is removed.
 */
class Batch {
  /** Identifies the kind of leases that may share this batch; see Renewer.add. */
  readonly group: string;
  readonly #renewer: Renewer;
  readonly #denied: boolean;
  readonly #maxLeases: number;
  readonly #keepers = new Set<Keeper>();
  /** Aborts when the batch stops. */
  readonly #life = new Scope();
  readonly #hedge = new Hedge(MAX_OPEN_RENEWALS, this.#life.signal);
  readonly #causes = new Causes();
  /** An upper bound on the size of the renewal request. */
  #bytes = 0;
  #shortestTtlMs = Infinity;
  #renewing = false;
  /** How many attempts in a row have failed. */
  #failures = 0;
  /** When the first attempt of the latest renewal began. */
  #began = 0;
  /** The timer for the next #step: when it fires, and the scope that cancels it. */
  #alarm: { at: number; scope: Scope } | undefined;

  constructor(renewer: Renewer, group: string, denied: boolean, maxLeases: number) {
    this.#renewer = renewer;
    this.group = group;
    this.#denied = denied;
    this.#maxLeases = maxLeases;
    // Poll the members and keep spare connections from now on, until the batch stops.
    this.#life.signal.addEventListener("abort", renewer.cluster.members.follow());
    this.#life.signal.addEventListener("abort", renewer.cluster.warmer.keep());
  }

  get empty(): boolean {
    return this.#keepers.size === 0;
  }

  fits(keeper: Keeper): boolean {
    return this.#keepers.size < this.#maxLeases && this.#bytes + bytesOf(keeper) <= MAX_BATCH_BYTES;
  }

  add(keeper: Keeper): void {
    this.#keepers.add(keeper);
    this.#bytes += bytesOf(keeper);
    this.#shortestTtlMs = Math.min(this.#shortestTtlMs, keeper.granted.ttl_ms);
    this.#stepWithin(keeper.term.dueInMs);
  }

  remove(keeper: Keeper): void {
    this.#keepers.delete(keeper);
    this.#bytes -= bytesOf(keeper);
    if (this.empty) this.#life.abort();
  }

  /** Ends the leases whose deadline has passed, and starts a renewal if one is due. */
  #step(): void {
    let leftMs = Infinity;
    let dueInMs = Infinity;
    for (const keeper of this.#keepers) {
      // Reading `ended` ends the lease if its deadline has passed.
      if (keeper.ended) continue;
      leftMs = Math.min(leftMs, keeper.term.leftMs);
      dueInMs = Math.min(dueInMs, keeper.term.dueInMs);
    }
    if (!this.#renewing) {
      // If no lease is due, answers to attempts that are still open are no longer needed, so have the hedge ignore
      // them.
      if (dueInMs > 0) this.#hedge.outdate();
      else void this.#renew();
    }
    // Step again at the first deadline during a renewal, and otherwise when the next renewal is due.
    this.#stepWithin(this.#renewing ? leftMs : dueInMs);
  }

  /**
   * Makes sure that #step runs within `ms`. Timers stand still while the machine is suspended, but the lease's time
   * runs on. So #step also runs after each twentieth of the shortest TTL, kept between 10 ms and a second.
   */
  #stepWithin(ms: number): void {
    const delayMs = Math.min(ms, Math.max(this.#shortestTtlMs / 20, 10), 1000);
    const at = now() + delayMs;
    if (this.empty || (this.#alarm && this.#alarm.at <= at)) return;
    this.#alarm?.scope.abort();
    const scope = new Scope(this.#life.signal);
    this.#alarm = { at, scope };
    void sleep(delayMs, scope.signal).then(() => {
      if (scope.signal.aborted) return;
      scope.abort();
      this.#alarm = undefined;
      this.#step();
    });
  }

  /**
   * Makes one attempt to renew all leases of the batch. After a failure, it backs off, and #step starts the next
   * attempt.
   */
  async #renew(): Promise<void> {
    this.#renewing = true;
    if (this.#failures === 0) this.#began = now();
    const asked = [...this.#keepers];
    let succeeded = false;
    try {
      const message = renewalOf(asked);
      // Allow a delay only for a first attempt, with long enough TTLs, and if no proxy has forced smaller batches.
      const canWait = this.#failures === 0 && this.#shortestTtlMs >= MIN_TTL_TO_WAIT_MS && this.#maxLeases === MAX_BATCH_LEASES;
      const { document, sent, clusterId } = await this.#renewer.cluster.call<Renewed>({
        ...message,
        headers: { ...message.headers, ...(canWait && { "fencepost-can-wait": "true" }) },
        ...this.#retries(),
        what: "renew",
        // Accept the answer to a single renewal and to a batch, because it may be that of an earlier attempt.
        expect: (answer) => "expires_in_ms" in answer || answer.results?.[0]?.token !== undefined,
        hedge: this.#hedge,
        causes: this.#causes,
        // `awaitsRoute` logs a proxy's 404 as a temporary loss of the route to the cluster.
        awaitsRoute: asked.length === 1, // for a batch, a 404 may mean that the proxy lacks only the batch's path
      });
      succeeded = this.#settle(document.results ?? [document], sent, clusterId);
    } catch (error) {
      await this.#fail(asked, error as Error);
    }
    // Slow renewals make the client poll the members less often.
    this.#renewer.cluster.members.noteRenewal(now() - this.#began);
    // If the limit on the size of batches has changed, regroup the leases.
    if (this.#maxLeases !== this.#renewer.maxLeases) {
      for (const keeper of [...this.#keepers]) this.#renewer.add(keeper, this.#denied);
    }
    this.#failures = succeeded ? 0 : this.#failures + 1;
    // The backoff is at most a twelfth of the shortest TTL, and at most 500 ms.
    if (!succeeded) await sleep(backoffMs(this.#failures - 1, Math.min(this.#shortestTtlMs / 12, 500)), this.#life.signal);
    this.#renewing = false;
    this.#step();
  }

  /**
   * Returns the retry options for a renewal. With no patience, the call returns after each failure, so that the next
   * attempt can include the leases that are in the batch by then.
   */
  #retries() {
    // A renewal begins after a third of the TTL. If each attempt takes at most a sixth, two nodes can hang, and there
    // is still time to try a third node.
    const maxAttemptMs = Math.min(this.#shortestTtlMs / 6, ATTEMPT_MS);
    // `key: null`: a renewal needs no idempotency key. `maxPauseMs: 0`: #renew does the backoff itself.
    return { purpose: "renewal" as const, key: null, signals: [this.#life.signal], patienceMs: 0, maxPauseMs: 0, maxAttemptMs };
  }

  /**
   * Applies the results of a renewal to the leases. The results may be from an earlier attempt, which had other leases.
   * It returns false if the batch must back off: none of its leases had a result, or a renewal was refused although its
   * lease is not lost.
   */
  #settle(results: Schemas["RenewResult"][], sent: Stopwatch, clusterId: string | undefined): boolean {
    const byToken = new Map(results.map((result) => [result.token, result]));
    let answered = 0;
    let refused = 0;
    for (const keeper of this.#keepers) {
      const result = byToken.get(keeper.granted.token);
      if (result?.name !== keeper.granted.name) continue;
      answered++;
      if (result.code === "lease_lost") {
        keeper.end(result.reason ?? "ended");
      } else if (result.code) {
        refused++;
        keeper.renewalFailed(new FencepostError(`renew: ${result.code}`));
      } else if (keeper.isFromOtherCluster(clusterId)) {
        keeper.end("ended", new FencepostError("the cluster was replaced by a new one"));
      } else {
        keeper.extend(result.expires_in_ms ?? 0, sent);
      }
    }
    return answered > 0 && refused === 0;
  }

  /**
   * Handles a renewal that failed as a whole. If a batch was refused, it regroups the leases: by permission if a node
   * forbade it, or into smaller batches if the status is typical of a proxy's limits.
   */
  async #fail(asked: Keeper[], error: Error): Promise<void> {
    // The renewal of a single lease reports its loss as an error. `problem` is the node's error document.
    const lost = refusedAs(error, "lease_lost") && error.problem?.code === "lease_lost" ? error.problem : undefined;
    for (const keeper of asked) {
      if (lost?.token === keeper.granted.token) keeper.end(lost.reason);
      else keeper.renewalFailed(error, this.#causes);
    }
    if (asked.length < 2 || !(error instanceof RefusedError)) return;
    // After a 413 (too large), halve the batches. After a proxy's other refusals, renew each lease separately.
    if (error.code === "forbidden") await this.#separateDenied();
    else if (BATCH_REFUSALS.includes(error.status)) this.#renewer.limit(error.status === 413 ? Math.floor(asked.length / 2) : 1);
  }

  /**
   * Asks the cluster which leases the client may still renew, and moves the others to separate batches. If that request
   * fails, the batch's next refusal leads here again.
   */
  async #separateDenied(): Promise<void> {
    const call = { ...this.#retries(), method: "GET", path: "/v1/whoami", what: "whoami", expect: "principal" } as const;
    const reply = await this.#renewer.cluster.call<Schemas["Caller"]>(call).catch(() => undefined);
    if (!reply) return;
    for (const keeper of [...this.#keepers]) {
      // `acquire` lists the prefixes of the lease names that the client is permitted to use.
      const permitted = reply.document.acquire?.some((prefix) => keeper.granted.name.startsWith(prefix));
      this.#renewer.add(keeper, !permitted);
    }
  }
}

/**
 * Builds the renewal request. A single lease uses its own path, which also works through a proxy that refuses batches.
 */
function renewalOf(keepers: Keeper[]) {
  const leases = keepers.map(({ granted }) => ({ name: granted.name, token: granted.token }));
  const [first] = leases;
  if (first && leases.length === 1) return post(`/v1/leases/${escape(first.name)}/renew`, { token: first.token });
  return post("/v1/renew", { leases });
}

/** Returns an upper bound on a lease's size in the request. JSON's escapes at most double the bytes of a name. */
function bytesOf({ granted }: Keeper): number {
  return 2 * Buffer.byteLength(granted.name) + 64;
}
