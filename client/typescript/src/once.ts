// Implements Client.once: runs a job once per period, or once per value, across all machines that start it (C14).
//
// The runs are noted in a key, the job's record (record.ts). A run "counts" if it has succeeded or, with `atMostOnce`,
// if it has started. If a run counts for the period or value, the job is not run again.
// A run's `state` is "trying" while it runs or after it has failed, "done" after a success, and "started" with
// `atMostOnce`.

import { randomUUID } from "node:crypto";
import type { LeaseOptions } from "./acquire.js";
import { Calendar } from "./calendar.js";
import { Causes } from "./causes.js";
import type { Cluster } from "./cluster.js";
import { FencepostError, NotRecordedError, OutcomeUnknownError, UnavailableError } from "./errors.js";
import { get, putCall } from "./keys.js";
import { hold, Lease } from "./lease.js";
import { find, forgot, MAX_VALUES, parseRecord, rfc3339, type Run, type RunRecord, withRun } from "./record.js";
import type { Renewer } from "./renewer.js";
import { duration, Stopwatch } from "./time.js";
import { LEASE_NAME, wellFormed } from "./wire.js";

interface PerPeriod {
  /** The length of a period, from a second to a year. Days begin at midnight, and weeks on Monday. */
  perMs: number;
  /** The time zone in which periods begin, such as "Europe/Berlin". Default: UTC. */
  zone?: string | undefined;
  for?: undefined;
}

interface ForValue {
  /** A value that identifies the run, such as its scheduled time. It may have up to 128 bytes. */
  for: string;
  perMs?: undefined;
  zone?: undefined;
}

/** `waitMs` defaults to one period, or with `for` to a day. */
export type OnceOptions = (PerPeriod | ForValue) &
  Omit<LeaseOptions, "slots" | "take"> & {
    /** Record the run before it starts, so that it is not repeated if it fails. */
    atMostOnce?: boolean | undefined;
    /**
     * Distinguishes jobs that share a lease. The job's record is then the key NAME/once/ONCENAME, where NAME is the
     * lease. A new name starts with an empty record.
     */
    onceName?: string | undefined;
  };

export type Job<T> = (lease: Lease, signal: AbortSignal, run: Run) => T | Promise<T>;

/**
 * `ran` says whether this call ran the job. `run` is this call's run if so, and otherwise the earlier run that counts.
 */
export type OnceResult<T> = { ran: true; run: Run; result: T } | { ran: false; run: Run };

const DAY_MS = 86_400_000;
const MAX_VALUE_BYTES = 128;
const MAX_KEY_BYTES = 512;
/** The longest time for which the record of a success is retried. */
const MAX_RECORD_MS = 5 * 60_000;

/** Returns the name of the key that holds a job's record. */
function recordKey(lease: string, onceName: string | undefined): string {
  if (onceName === undefined) return `${lease}/once`;
  // The name "once" is refused because the key LEASE/once/once is already the record of the lease LEASE/once.
  if (typeof onceName !== "string" || !/^[A-Za-z0-9][\w.-]{0,63}$/.test(onceName) || onceName === "once") {
    throw new TypeError('onceName must be 1 to 64 characters of A-Z a-z 0-9 . _ -, begin with a letter or digit, and not be "once"');
  }
  const key = `${lease}/once/${onceName}`;
  const bytes = Buffer.byteLength(key);
  if (bytes > MAX_KEY_BYTES) throw new TypeError(`the key ${key} has ${bytes} bytes, and the limit is ${MAX_KEY_BYTES}; shorten a name`);
  return key;
}

/**
 * Reads and writes the job's record for one call of `once`. The run's period is decided by the time of that call, so it
 * doesn't depend on how long the call waits for the lease.
 */
class Turn {
  /** When `once` was called. */
  readonly #asked = Date.now();
  readonly #key: string;
  /** The calendar for `perMs`, or the value of `for`. */
  readonly #when: Calendar | string;
  /** The record as it was last read. */
  #record: RunRecord = { runs: [] };
  /** The version and size of the record's key, as last read or written. Both are 0 if the key has no value. */
  #stored = { version: 0, bytes: 0 };

  constructor(
    readonly cluster: Cluster,
    readonly name: string,
    { perMs, zone, for: value, onceName }: OnceOptions,
  ) {
    this.#key = recordKey(wellFormed(name, LEASE_NAME), onceName);
    if ((perMs === undefined) === (value === undefined)) throw new TypeError("once needs either perMs or for");
    if (value === undefined) {
      this.#when = new Calendar(duration("perMs", perMs, 1000, 366 * DAY_MS), zone);
      return;
    }
    if (zone !== undefined) throw new TypeError("a zone needs perMs");
    // \p{Cc} matches control characters, and \p{Cs} halves of surrogate pairs.
    if (typeof value !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(value)) {
      throw new TypeError(`for must be text of 1 to ${MAX_VALUE_BYTES} bytes, without control characters`);
    }
    const bytes = Buffer.byteLength(value);
    if (bytes > MAX_VALUE_BYTES) throw new TypeError(`for has ${bytes} bytes, and the limit is ${MAX_VALUE_BYTES}`);
    this.#when = value;
  }

  /**
   * Reads the record. If a run already counts for this period or value, it returns that run. Otherwise it returns the
   * first fields of a new run, which has no `state` yet.
   */
  async check(signal: AbortSignal | undefined): Promise<Run | Pick<Run, "period" | "value" | "started">> {
    await this.#read(signal);
    const [when, started] = [this.#when, rfc3339(this.#asked)];
    if (typeof when === "string") {
      const last = find(this.#record, when);
      // The record keeps only the latest values. `forgot` means that this one is so old that its run may have been
      // dropped. `forgotten` is the latest date among the dropped values.
      if (!last && forgot(this.#record, when)) {
        throw new FencepostError(
          `can't tell whether ${this.name} has run for ${when}: key ${this.#key} has the last ${MAX_VALUES} values, and none up to ${this.#record.forgotten}`,
        );
      }
      return last ?? { value: when, started };
    }
    // Without a value, `find` returns the run that counts for the latest period.
    const last = find(this.#record);
    const past = last && { period: Date.parse(last.period ?? ""), started: Date.parse(last.started) };
    if (past && when.ahead(past, Date.now())) {
      throw new FencepostError(
        `key ${this.#key} has a run in the future: ${last.holder} started it at ${last.started}, and here it is ${rfc3339(Date.now())}. ` +
          "Correct the wrong clock; if it was that machine's, delete the key",
      );
    }
    const { period, due } = when.due(this.#asked, past);
    return last && !due ? last : { period: rfc3339(period), started };
  }

  /** Writes the record with this run added, and reports whether the key's value has become longer. */
  async write(lease: Lease, run: Run): Promise<boolean> {
    const value = this.#encode(run);
    const grown = value.length > this.#stored.bytes;
    const { version } = await Lease.send(lease, this.#put(lease, value));
    this.#stored = { version, bytes: value.length };
    return grown;
  }

  /**
   * Writes the record with the successful run. If an outage outlasts the default patience, it keeps retrying while the
   * lease is held, for up to MAX_RECORD_MS in all. If the user has set a patience, there are no such additional
   * retries. The signal aborts only the additional retries. `causes` collects the failures of the attempts.
   */
  async recordSuccess(lease: Lease, run: Run, causes: Causes, signal: AbortSignal | undefined): Promise<void> {
    // Both sends below use this idempotency key. `awaitsRoute` also treats a proxy's 404 as an outage.
    const call = { ...this.#put(lease, this.#encode(run)), key: randomUUID(), awaitsRoute: true, causes };
    const began = new Stopwatch();
    try {
      await Lease.send(lease, call);
    } catch (first) {
      const outage = first instanceof UnavailableError || first instanceof OutcomeUnknownError || this.cluster.awaitsRoute(first);
      if (!outage || this.cluster.settings.patienceGiven || signal?.aborted) throw first;
      await Lease.send(lease, { ...call, patienceMs: MAX_RECORD_MS - began.elapsedMs }, { signal }).catch((second: unknown) => {
        // If the first call may have been applied, the outcome stays unknown, whatever the second error says.
        if (!(first instanceof OutcomeUnknownError)) throw second;
        throw new OutcomeUnknownError(`${call.what}: outcome unknown: ${causes.text}`, { cause: causes.error });
      });
    }
  }

  #encode(run: Run): Buffer {
    return Buffer.from(JSON.stringify(withRun(this.#record, run)));
  }

  #put(lease: Lease, value: Buffer): ReturnType<typeof putCall> {
    return putCall(lease, this.#key, value, { ifVersion: this.#stored.version, contentType: "application/json" });
  }

  async #read(signal: AbortSignal | undefined): Promise<void> {
    const entry = await get(this.cluster, this.#key, signal);
    if (entry?.lease && entry.lease !== this.name)
      throw new FencepostError(`${this.name} can't record its runs: key ${this.#key} belongs to the lease ${entry.lease}`);
    const record = entry ? parseRecord(entry.value) : { runs: [] };
    if (!record) throw new FencepostError(`key ${this.#key} is no record of runs, so delete it or give the job another name`);
    this.#record = record;
    this.#stored = { version: entry?.version ?? 0, bytes: entry?.value.length ?? 0 };
  }
}

/**
 * Runs a job under its lease, unless a run already counts. It checks the record before it waits for the lease, and
 * again once it holds the lease.
 */
export async function once<T>(renewer: Renewer, name: string, options: OnceOptions, job: Job<T>): Promise<OnceResult<T>> {
  const turn = new Turn(renewer.cluster, name, options);
  // `early` is the result of the first check. If it has a `state`, it is an earlier run that counts.
  const early = await turn.check(options.signal);
  if ("state" in early) return { ran: false, run: early };

  let settled: OnceResult<T> | undefined;
  try {
    return await hold(
      renewer,
      name,
      { ...options, slots: 1, take: 1, waitMs: options.waitMs ?? options.perMs ?? DAY_MS },
      async (lease, signal) => {
        const next = await turn.check(signal);
        if ("state" in next) return (settled = { ran: false, run: next });
        let run: Run = { ...next, holder: lease.holder, token: lease.token, state: options.atMostOnce ? "started" : "trying" };
        // Record the run before the job starts. The cluster's quota on data needs room for the new value in addition to
        // the old one. So if this write made the value longer, and a success is still to be recorded, write it again.
        // That proves that the write of the success will fit, too.
        if ((await turn.write(lease, run)) && run.state === "trying") await turn.write(lease, run);
        lease.check();
        const result = await job(lease, signal, { ...run });
        signal.throwIfAborted(); // the job may have returned early because of the abort
        if (run.state === "trying") {
          run = { ...run, state: "done" };
          const causes = new Causes();
          await turn.recordSuccess(lease, run, causes, options.signal).catch((cause: unknown) => {
            const why = causes.endedBy(cause);
            throw new NotRecordedError(`the run of ${name} may not be recorded, so it may be repeated: ${why}`, { cause });
          });
        }
        return (settled = { ran: true, run, result });
      },
    );
  } catch (error) {
    if (settled) return settled; // once the result is settled, losing the lease changes nothing
    throw error;
  }
}
