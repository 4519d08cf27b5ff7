// A job's record: the JSON value in which `once` notes the runs of a job. docs/reference/job-record.md describes it.
// All clients share the format, so this file must agree with client/oncerecord.go.
//
// A job runs either once per period (the option `perMs`), or once per value (the option `for`). A run "counts" if it
// keeps the job from running again for its period or value.

import { parse } from "./wire.js";

/** One run of a job. Times are in RFC 3339. */
export interface Run {
  /** With `perMs`: the start of the period for which the run counts. */
  period?: string;
  /** With `for`: the value of that option. */
  value?: string;
  /** When `once` was called for this run, by the clock of its machine. */
  started: string;
  holder: string;
  token: number;
  /**
   * "done": the run has succeeded. "started": it was started with `atMostOnce`, and counts whatever its result.
   * "trying": it is running or has failed, and does not count.
   */
  state: "trying" | "done" | "started";
}

export interface RunRecord {
  /** The runs, oldest first: one for the latest period, and one for each of the latest MAX_VALUES values. */
  runs: Run[];
  /** The latest date among the values that were dropped to stay within MAX_VALUES. */
  forgotten?: string;
}

/** How many runs for values a record keeps. */
export const MAX_VALUES = 200;

/** @internal Parses a record, and keeps only the runs that count. It returns undefined if the record is invalid. */
export function parseRecord(value: Buffer): RunRecord | undefined {
  const record = parse<RunRecord>(value, "runs");
  if (!Array.isArray(record?.runs) || record.runs.length === 0 || !record.runs.every(valid)) return undefined;
  if (typeof (record.forgotten ?? "") !== "string") return undefined;
  return { ...record, runs: record.runs.filter((run) => run.state !== "trying") };
}

/** Reports whether a run has a known state, a valid start time, and either a period or a value. */
function valid(run: Run | null): boolean {
  if (!run || !["trying", "done", "started"].includes(run.state) || !inUtc(run.started)) return false;
  return run.period === undefined ? typeof run.value === "string" && run.value !== "" : !run.value && !!inUtc(run.period);
}

/** Returns the run for a value. Without a value, it returns the run for the latest period. */
export function find({ runs }: RunRecord, value = ""): Run | undefined {
  // A run for a period has no value, which compares as "".
  const wanted = comparable(value);
  return runs.find((run) => comparable(run.value) === wanted);
}

/**
 * Returns the record with one more run. A run for a period replaces the earlier period's run. A run for a value drops
 * the oldest value if there are MAX_VALUES already. A run that is only "trying" replaces and drops nothing.
 */
export function withRun({ runs, forgotten }: RunRecord, run: Run): RunRecord {
  // `values` are the runs for values, so all but the run for a period.
  const values = runs.filter((old) => old.value);
  if (run.state !== "trying" && !run.value) {
    runs = values;
  } else if (run.state !== "trying" && values.length >= MAX_VALUES) {
    const dropped = comparable(values[0]?.value);
    // `forgotten` becomes the dropped value if that is a date, is before the new run's value, and is later than
    // `forgotten`. Without the second condition, a date that was mistyped into the future would make `forgot` true for
    // all dates before it, and the job could not run for them.
    if (beginsWithDate(dropped) && dropped < comparable(run.value) && dropped > (forgotten ?? "")) forgotten = dropped;
    runs = runs.filter((old) => old !== values[0]);
  }
  return { runs: [...runs, run], forgotten };
}

/**
 * Reports whether a run for this value may have been dropped from the record. That can only be known for values that
 * begin with a date, because other values have no known order.
 */
export function forgot({ forgotten = "" }: RunRecord, value: string): boolean {
  return beginsWithDate(value) && comparable(value) <= forgotten;
}

/** Formats an instant in UTC, without trailing zeros in the fraction of a second. */
export function rfc3339(instant: number): string {
  return new Date(instant).toISOString().replace(/\.?0*Z$/, "Z");
}

/** Returns the form in which values are compared: a time is converted to UTC, and any other value stays as it is. */
function comparable(value = ""): string {
  return inUtc(value) ?? value;
}

/**
 * Converts an RFC 3339 time to one canonical spelling in UTC, exact to the nanosecond. It returns undefined for other
 * text.
 */
function inUtc(text: string): string | undefined {
  const [, seconds, fraction = "", zone] =
    /^(.{10}T(?:[01]\d|2[0-3]):\d\d:\d\d)(?:[.,](\d+))?(Z|[-+]\d\d:\d\d)$/.exec(text) ?? [];
  // Date keeps only milliseconds. So convert the whole seconds, put the fraction back, and drop its trailing zeros.
  const instant = Date.parse(`${seconds}${zone}`);
  if (!seconds || !beginsWithDate(seconds) || Number.isNaN(instant)) return undefined;
  return new Date(instant)
    .toISOString()
    .replace(/\.000Z$/, `.${fraction.slice(0, 9)}`)
    .replace(/\.?0*$/, "Z");
}

function beginsWithDate(text: string): boolean {
  const date = text.slice(0, 10);
  return /^\d{4}-\d\d-\d\d$/.test(date) && new Date(date).toJSON()?.slice(0, 10) === date; // Date would accept 30 February
}
