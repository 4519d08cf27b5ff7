// Decides whether a job that runs once per period (see once.ts) is due. All clients share a job's record, so the rules
// must agree with client/onceperiod.go. Instants are milliseconds since 1970.

// Several machines start the same scheduled run, at slightly different times. The "margin" is the difference that is
// tolerated. It is MAX_MARGIN_MS, but at most a quarter of the period.
const MAX_MARGIN_MS = 20_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const ORIGIN = Date.parse("0001-01-01T00:00:00Z"); // a Monday; periods are counted from this time on the zone's clocks

/** The last recorded run of a job. */
export interface PastRun {
  /** The start of the period for which the run counted. */
  period: number;
  /** When the run was started. */
  started: number;
}

/** Divides time into periods of equal length, by the local time of a time zone. The default zone is UTC. */
export class Calendar {
  readonly #lengthMs: number;
  readonly #zone: Intl.DateTimeFormat | undefined;

  constructor(lengthMs: number, timeZone: string | undefined) {
    this.#lengthMs = lengthMs;
    if (timeZone !== undefined) this.#zone = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  }

  /**
   * Returns the start of the period for which a run at `now` would count, and whether that run is due.
   *
   * Take a daily job, whose margin is 20 seconds. Three rules apply near the boundary of a period:
   * - A run that starts up to one margin before the boundary counts for the new period: 23:59:50 counts for the next
   *   day.
   * - No run is due within one margin of the last run. Otherwise starts at 23:59:39 and 23:59:41 could both run.
   * - If the last run started before its period began, this one may be two margins early. Otherwise, after Sunday's
   *   23:59:41 has counted for Monday, Monday's 23:59:39 would count for Monday again, and Tuesday would be skipped.
   */
  due(now: number, last: PastRun | undefined): { period: number; due: boolean } {
    const marginMs = Math.min(MAX_MARGIN_MS, this.#lengthMs / 4);
    let period = this.#start(now + marginMs);
    if (!last) return { period, due: true };
    // `done` is the start of the last run's period.
    const done = this.#periodOf(last);
    // The third rule: the last run started early, and this one would not count for a later period, so allow two
    // margins.
    if (last.started < done && period <= done) period = this.#start(now + 2 * marginMs);
    return { period, due: period > done && now - last.started >= marginMs };
  }

  /**
   * Reports whether a run belongs to a future period. To allow for early starts and for clocks that differ, a period
   * that begins within the next minute (3 * MAX_MARGIN_MS) is not taken as future.
   */
  ahead(run: PastRun, now: number): boolean {
    return this.#periodOf(run) > this.#start(now + 3 * MAX_MARGIN_MS);
  }

  /**
   * Returns the start of the run's period in this calendar. The run may have been recorded with another length or zone.
   */
  #periodOf({ period, started }: PastRun): number {
    // `period` is the later of the two only if the run started early, and counted for the coming period.
    return this.#start(Math.max(period, started));
  }

  /**
   * Returns the start of the period that contains the instant. If the period began before a change of the zone's UTC
   * offset, as for daylight saving time, the loop goes back to just before the change and calculates again.
   */
  #start(instant: number): number {
    for (let t = Math.floor(instant); ;) {
      const wall = this.#wall(t);
      // `into` is how far t is into its period, by local time. `start` is right if the offset has not changed since.
      const into = (wall - ORIGIN) % this.#lengthMs;
      const start = t - into;
      const changed = this.#lastChange(start - DAY_MS, t);
      if (changed === undefined) return start;
      t = changed - 1;
      // t is now just before the change, and `wall - into` is the local time at which the period begins. If t is
      // earlier than that, the period did not begin before the change. It began at `start`, or at the change itself if
      // the clocks jumped over its boundary.
      if (this.#wall(t) < wall - into) return Math.max(start, changed);
    }
  }

  /**
   * Returns the local time at t. For periods of up to an hour, it ignores the whole hours of the UTC offset, so that
   * the hour that repeats when clocks are set back gets periods of its own.
   */
  #wall(t: number): number {
    return t + (this.#lengthMs <= HOUR_MS ? this.#offset(t) % HOUR_MS : this.#offset(t));
  }

  /**
   * Returns when the zone's UTC offset last changed at or before t, or undefined if it has not changed since
   * `earliest`. Intl only gives the offset at an instant, so this steps back day by day, and then bisects.
   */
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

  /** Returns the zone's UTC offset at t, in milliseconds. */
  #offset(t: number): number {
    // The formatted time ends in an offset such as "GMT+02:00". Without a zone, nothing matches, and the offset is 0.
    const [, sign, hours = 0, minutes = 0] = /GMT([-+−])(\d\d):(\d\d)/.exec(this.#zone?.format(t) ?? "") ?? [];
    return (sign === "+" ? 1 : -1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  }
}
