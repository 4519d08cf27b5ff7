import { ATTEMPT_MS, type Cluster, post } from "./cluster.js";
import { FencepostError, refusedAs, RefusedError } from "./errors.js";
import { Hedge } from "./hedge.js";
import type { Keeper } from "./keeper.js";
import { Scope } from "./scope.js";
import { backoffMs, now, sleep, Stopwatch } from "./time.js";
import { escape, type Schemas } from "./wire.js";

// What a node takes in one request.
const MAX_BATCH_LEASES = 1000;
const MAX_BATCH_BYTES = 1_000_000;
const MAX_OPEN_RENEWALS = 16;
/** The least TTL with which a first attempt lets the leader wait for other renewals. */
const MIN_TTL_TO_WAIT_MS = 1500;
/** How a proxy that limits paths or sizes refuses a batch. */
const BATCH_REFUSALS = [400, 403, 404, 405, 413];
/** After this time, full batches are tried again at such a proxy. */
const SMALL_BATCH_MS = 60_000;

/** The answer to a batch, or to the renewal of a single lease. */
type Renewed = Schemas["RenewResult"] & Partial<Schemas["RenewedMany"]>;

/** Renews the leases of a client in batches, and watches their deadlines. */
export class Renewer {
  readonly cluster: Cluster;
  readonly #batches = new Set<Batch>();
  readonly #batchOf = new Map<Keeper, Batch>();
  #limit: { leases: number; since: Stopwatch } | undefined;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  /** How many leases a batch may have now. */
  get maxLeases(): number {
    return this.#limit && this.#limit.since.elapsedMs < SMALL_BATCH_MS ? this.#limit.leases : MAX_BATCH_LEASES;
  }

  /** Makes batches smaller for a while. */
  limit(leases: number): void {
    this.#limit = { leases: Math.min(leases, this.maxLeases), since: new Stopwatch() };
  }

  /**
   * Leases share a batch if their TTLs are of the same order, so that a short one doesn't set the pace of all.
   * A node refuses a whole batch for one lease without permission, so those are `denied`, and kept apart.
   */
  add(keeper: Keeper, denied = false): void {
    const { maxLeases } = this;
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

/** Leases that are all renewed when one of them is due. It ends with its last lease. */
class Batch {
  readonly group: string;
  readonly #renewer: Renewer;
  readonly #denied: boolean;
  readonly #maxLeases: number;
  readonly #keepers = new Set<Keeper>();
  readonly #life = new Scope();
  readonly #hedge = new Hedge(MAX_OPEN_RENEWALS, this.#life.signal);
  #bytes = 0;
  #shortestTtlMs = Infinity;
  #renewing = false;
  #failures = 0;
  /** When the first attempt of the latest renewal began. */
  #began = 0;
  #alarm: { at: number; scope: Scope } | undefined;

  constructor(renewer: Renewer, group: string, denied: boolean, maxLeases: number) {
    this.#renewer = renewer;
    this.group = group;
    this.#denied = denied;
    this.#maxLeases = maxLeases;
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
      if (keeper.ended) continue;
      leftMs = Math.min(leftMs, keeper.term.leftMs);
      dueInMs = Math.min(dueInMs, keeper.term.dueInMs);
    }
    if (!this.#renewing) {
      if (dueInMs > 0) this.#hedge.outdate();
      else void this.#renew();
    }
    this.#stepWithin(this.#renewing ? leftMs : dueInMs);
  }

  /** Timers stand still while the machine sleeps, and the lease's time doesn't. So the clocks are read at least every second. */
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

  async #renew(): Promise<void> {
    this.#renewing = true;
    if (this.#failures === 0) this.#began = now();
    const asked = [...this.#keepers];
    let succeeded = false;
    try {
      const message = renewalOf(asked);
      const canWait = this.#failures === 0 && this.#shortestTtlMs >= MIN_TTL_TO_WAIT_MS && this.#maxLeases === MAX_BATCH_LEASES;
      const { document, sent, clusterId } = await this.#renewer.cluster.call<Renewed>({
        ...message,
        headers: { ...message.headers, ...(canWait && { "fencepost-can-wait": "true" }) },
        ...this.#retries(),
        what: "renew",
        // The answer may be to an earlier attempt, which had the other form.
        expect: (answer) => "expires_in_ms" in answer || answer.results?.[0]?.token !== undefined,
        hedge: this.#hedge,
        awaitsRoute: asked.length === 1, // for a batch, the proxy may only lack that path
      });
      succeeded = this.#settle(document.results ?? [document], sent, clusterId);
    } catch (error) {
      await this.#fail(asked, error as Error);
    }
    this.#renewer.cluster.members.noteRenewal(now() - this.#began);
    if (this.#maxLeases !== this.#renewer.maxLeases) {
      for (const keeper of [...this.#keepers]) this.#renewer.add(keeper, this.#denied);
    }
    this.#failures = succeeded ? 0 : this.#failures + 1;
    if (!succeeded) await sleep(backoffMs(this.#failures - 1, Math.min(this.#shortestTtlMs / 12, 500)), this.#life.signal);
    this.#renewing = false;
    this.#step();
  }

  /** A call returns after each failure, so that the next one has the leases of that moment. */
  #retries() {
    // Renewals begin after a third of the TTL. So two nodes may hang for a sixth each, and a third still has time.
    const maxAttemptMs = Math.min(this.#shortestTtlMs / 6, ATTEMPT_MS);
    return { purpose: "renewal" as const, key: null, signals: [this.#life.signal], patienceMs: 0, maxPauseMs: 0, maxAttemptMs };
  }

  /** The results may be those of an earlier attempt, which had other leases. It returns false if a retry has to pause. */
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

  async #fail(asked: Keeper[], error: Error): Promise<void> {
    const lost = refusedAs(error, "lease_lost") && error.problem?.code === "lease_lost" ? error.problem : undefined;
    for (const keeper of asked) {
      if (lost?.token === keeper.granted.token) keeper.end(lost.reason);
      else keeper.renewalFailed(error);
    }
    if (asked.length < 2 || !(error instanceof RefusedError)) return;
    if (error.code === "forbidden") await this.#separateDenied();
    else if (BATCH_REFUSALS.includes(error.status)) this.#renewer.limit(error.status === 413 ? Math.floor(asked.length / 2) : 1);
  }

  /** Asks which names the caller may still renew. After a failure, the next refusal asks again. */
  async #separateDenied(): Promise<void> {
    const call = { ...this.#retries(), method: "GET", path: "/v1/whoami", what: "whoami", expect: "principal" } as const;
    const reply = await this.#renewer.cluster.call<Schemas["Caller"]>(call).catch(() => undefined);
    if (!reply) return;
    for (const keeper of [...this.#keepers]) {
      const permitted = reply.document.acquire?.some((prefix) => keeper.granted.name.startsWith(prefix));
      this.#renewer.add(keeper, !permitted);
    }
  }
}

/** A single lease has a path of its own, which works also at a proxy that refuses batches. */
function renewalOf(keepers: Keeper[]) {
  const leases = keepers.map(({ granted }) => ({ name: granted.name, token: granted.token }));
  const [first] = leases;
  if (first && leases.length === 1) return post(`/v1/leases/${escape(first.name)}/renew`, { token: first.token });
  return post("/v1/renew", { leases });
}

/** No character of a name takes more than twice its bytes in JSON. */
function bytesOf({ granted }: Keeper): number {
  return 2 * Buffer.byteLength(granted.name) + 64;
}
