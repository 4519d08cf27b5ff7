import { randomUUID } from "node:crypto";
import type { LeaseOptions } from "./acquire.js";
import { Calendar } from "./calendar.js";
import type { Cluster } from "./cluster.js";
import { describe, FencepostError, NotRecordedError, OutcomeUnknownError, UnavailableError } from "./errors.js";
import { get, putCall } from "./keys.js";
import { hold, Lease } from "./lease.js";
import { find, forgot, MAX_VALUES, parseRecord, rfc3339, type Run, type RunRecord, withRun } from "./record.js";
import type { Renewer } from "./renewer.js";
import { duration, Stopwatch } from "./time.js";

interface PerPeriod {
  /** The length of a period, from a second to a year. Days begin at midnight, and weeks on Monday. */
  perMs: number;
  /** Whose midnight that is, such as "Europe/Berlin". Default: UTC. */
  zone?: string | undefined;
  for?: undefined;
}

interface ForValue {
  /** Names the run, such as by its scheduled time, in up to 128 bytes. */
  for: string;
  perMs?: undefined;
  zone?: undefined;
}

/** `waitMs` defaults to one period, or with `for` to a day. */
export type OnceOptions = (PerPeriod | ForValue) &
  Omit<LeaseOptions, "slots" | "take"> & {
    /** Record the run before it starts, so that it is not repeated if it fails. */
    atMostOnce?: boolean | undefined;
    /** Tells apart jobs that share a lease: this one's record is NAME/once/ONCENAME. A new name starts an empty record. */
    onceName?: string | undefined;
  };

export type Job<T> = (lease: Lease, signal: AbortSignal, run: Run) => T | Promise<T>;

/** `run` is the run that counts: this one, or else an earlier one. */
export type OnceResult<T> = { ran: true; run: Run; result: T } | { ran: false; run: Run };

const DAY_MS = 86_400_000;
const MAX_VALUE_BYTES = 128;
const MAX_KEY_BYTES = 512;
const MAX_RECORD_MS = 5 * 60_000;

function recordKey(lease: string, onceName: string | undefined): string {
  if (onceName === undefined) return `${lease}/once`;
  // The key LEASE/once/once is the record of the lease LEASE/once.
  if (typeof onceName !== "string" || !/^[A-Za-z0-9][\w.-]{0,63}$/.test(onceName) || onceName === "once") {
    throw new TypeError('onceName must be 1 to 64 characters of A-Z a-z 0-9 . _ -, begin with a letter or digit, and not be "once"');
  }
  const key = `${lease}/once/${onceName}`;
  const bytes = Buffer.byteLength(key);
  if (bytes > MAX_KEY_BYTES) throw new TypeError(`the key ${key} has ${bytes} bytes, and the limit is ${MAX_KEY_BYTES}; shorten a name`);
  return key;
}

/** One machine's attempt at a run. The period depends on when it was made, not on how long the lease takes to get. */
class Turn {
  readonly #asked = Date.now();
  readonly #key: string;
  readonly #when: Calendar | string;
  #record: RunRecord = { runs: [] };
  #stored = { version: 0, bytes: 0 };

  constructor(
    readonly cluster: Cluster,
    readonly name: string,
    { perMs, zone, for: value, onceName }: OnceOptions,
  ) {
    this.#key = recordKey(name, onceName);
    if ((perMs === undefined) === (value === undefined)) throw new TypeError("once needs either perMs or for");
    if (value === undefined) {
      this.#when = new Calendar(duration("perMs", perMs, 1000, 366 * DAY_MS), zone);
      return;
    }
    if (zone !== undefined) throw new TypeError("a zone needs perMs");
    if (typeof value !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(value)) {
      throw new TypeError(`for must be text of 1 to ${MAX_VALUE_BYTES} bytes, without control characters`);
    }
    const bytes = Buffer.byteLength(value);
    if (bytes > MAX_VALUE_BYTES) throw new TypeError(`for has ${bytes} bytes, and the limit is ${MAX_VALUE_BYTES}`);
    this.#when = value;
  }

  /** Returns the run that counts already, or else the beginning of a new one. */
  async check(signal: AbortSignal | undefined): Promise<Run | Pick<Run, "period" | "value" | "started">> {
    await this.#read(signal);
    const [when, started] = [this.#when, rfc3339(this.#asked)];
    if (typeof when === "string") {
      const last = find(this.#record, when);
      if (!last && forgot(this.#record, when)) {
        throw new FencepostError(
          `can't tell whether ${this.name} has run for ${when}: key ${this.#key} has the last ${MAX_VALUES} values, and none up to ${this.#record.forgotten}`,
        );
      }
      return last ?? { value: when, started };
    }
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

  /** Says whether the record has grown. */
  async write(lease: Lease, run: Run): Promise<boolean> {
    const value = this.#encode(run);
    const grown = value.length > this.#stored.bytes;
    const { version } = await Lease.send(lease, this.#put(lease, value));
    this.#stored = { version, bytes: value.length };
    return grown;
  }

  /** Outlasts the default patience while the lease is held. The signal ends only that extension. */
  async recordSuccess(lease: Lease, run: Run, signal: AbortSignal | undefined): Promise<void> {
    const call = { ...this.#put(lease, this.#encode(run)), key: randomUUID(), awaitsRoute: true };
    const began = new Stopwatch();
    try {
      await Lease.send(lease, call);
    } catch (first) {
      const outage = first instanceof UnavailableError || first instanceof OutcomeUnknownError || this.cluster.awaitsRoute(first);
      if (!outage || this.cluster.settings.patienceGiven || signal?.aborted) throw first;
      await Lease.send(lease, { ...call, patienceMs: MAX_RECORD_MS - began.elapsedMs }, { signal }).catch((second: unknown) => {
        throw first instanceof OutcomeUnknownError ? first : second;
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

/** Runs a job under its lease, unless another run counts. */
export async function once<T>(renewer: Renewer, name: string, options: OnceOptions, job: Job<T>): Promise<OnceResult<T>> {
  const turn = new Turn(renewer.cluster, name, options);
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
        // This shows that the run can be recorded. The quota counts a write on top of the value that it replaces.
        if ((await turn.write(lease, run)) && run.state === "trying") await turn.write(lease, run);
        lease.check();
        const result = await job(lease, signal, { ...run });
        signal.throwIfAborted(); // the job may have returned because of that
        if (run.state === "trying") {
          run = { ...run, state: "done" };
          await turn.recordSuccess(lease, run, options.signal).catch((cause: unknown) => {
            throw new NotRecordedError(`the run of ${name} may not be recorded, so it may be repeated: ${describe(cause)}`, {
              cause,
            });
          });
        }
        return (settled = { ran: true, run, result });
      },
    );
  } catch (error) {
    if (settled) return settled; // losing the lease after that changes nothing
    throw error;
  }
}
