// All clients share a job's record, so this must agree with client/onceperiod.go. Instants are milliseconds since 1970.

// How far apart machines may start one scheduled run.
const MAX_MARGIN_MS = 20_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const ORIGIN = Date.parse("0001-01-01T00:00:00Z"); // a Monday

export interface PastRun {
  period: number;
  started: number;
}

/** Divides time into periods of one length, by the wall clock of a zone. */
export class Calendar {
  readonly #lengthMs: number;
  readonly #zone: Intl.DateTimeFormat | undefined;

  constructor(lengthMs: number, timeZone: string | undefined) {
    this.#lengthMs = lengthMs;
    if (timeZone !== undefined) this.#zone = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  }

  /**
   * The period that a start counts for, and whether that needs a run.
   *
   * A start up to one margin before a boundary counts for the new period. No run follows another within a margin,
   * which prevents a double. After an early run, the next may be two margins early, which prevents a skip.
   */
  due(now: number, last: PastRun | undefined): { period: number; due: boolean } {
    const marginMs = Math.min(MAX_MARGIN_MS, this.#lengthMs / 4);
    let period = this.#start(now + marginMs);
    if (!last) return { period, due: true };
    const done = this.#periodOf(last);
    if (last.started < done && period <= done) period = this.#start(now + 2 * marginMs);
    return { period, due: period > done && now - last.started >= marginMs };
  }

  /** Whether a run is of a later period than now, by more than clocks may differ. */
  ahead(run: PastRun, now: number): boolean {
    return this.#periodOf(run) > this.#start(now + 3 * MAX_MARGIN_MS);
  }

  /** The run may have been recorded with another calendar. */
  #periodOf({ period, started }: PastRun): number {
    return this.#start(Math.max(period, started));
  }

  /** When the period of an instant began. */
  #start(instant: number): number {
    for (let t = Math.floor(instant); ;) {
      const wall = this.#wall(t);
      const into = (wall - ORIGIN) % this.#lengthMs;
      const start = t - into;
      const changed = this.#lastChange(start - DAY_MS, t);
      if (changed === undefined) return start;
      t = changed - 1;
      // Unless the period had begun before the change, the clocks may have jumped over its boundary.
      if (this.#wall(t) < wall - into) return Math.max(start, changed);
    }
  }

  /** What the zone's clocks show. Periods of up to an hour ignore the offset's whole hours, so that a repeated hour has its own. */
  #wall(t: number): number {
    return t + (this.#lengthMs <= HOUR_MS ? this.#offset(t) % HOUR_MS : this.#offset(t));
  }

  /** When the zone's offset last changed, up to t. Intl only tells offsets, so this searches. */
  #lastChange(earliest: number, t: number): number | undefined {
    const offset = this.#offset(t);
    let [early, late] = [t - DAY_MS, t];
    for (; this.#offset(early) === offset; [early, late] = [early - DAY_MS, early]) {
      if (early < earliest) return undefined;
    }
    while (late - early > 1) {
      const middle = Math.floor((early + late) / 2);
      if (this.#offset(middle) === offset) late = middle;
      else early = middle;
    }
    return late;
  }

  #offset(t: number): number {
    const [, sign, hours = 0, minutes = 0] = /GMT([-+−])(\d\d):(\d\d)/.exec(this.#zone?.format(t) ?? "") ?? [];
    return (sign === "+" ? 1 : -1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  }
}
