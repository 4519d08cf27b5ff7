// The value of a job's key. All clients share it, so this must agree with client/oncerecord.go.
import { parse } from "./wire.js";

/** One run of a job. Times are in RFC 3339. */
export interface Run {
  /** With `perMs`: when the period began that it counts for. */
  period?: string;
  /** With `for`: that value. */
  value?: string;
  /** When its machine asked for it, by that machine's clock. */
  started: string;
  holder: string;
  token: number;
  /** "done" after success, and "started" with `atMostOnce`. "trying" does not count. */
  state: "trying" | "done" | "started";
}

export interface RunRecord {
  /** Oldest first: the last period, and the last values. */
  runs: Run[];
  /** The latest date among the values that were dropped. */
  forgotten?: string;
}

export const MAX_VALUES = 200;

/** @internal Returns the runs that count, or undefined if this is no record. */
export function parseRecord(value: Buffer): RunRecord | undefined {
  const record = parse<RunRecord>(value, "runs");
  if (!Array.isArray(record?.runs) || record.runs.length === 0 || !record.runs.every(valid)) return undefined;
  if (typeof (record.forgotten ?? "") !== "string") return undefined;
  return { ...record, runs: record.runs.filter((run) => run.state !== "trying") };
}

function valid(run: Run | null): boolean {
  if (!run || !["trying", "done", "started"].includes(run.state) || !inUtc(run.started)) return false;
  return run.period === undefined ? typeof run.value === "string" && run.value !== "" : !run.value && !!inUtc(run.period);
}

/** The run for a value, or without one, that of the last period. */
export function find({ runs }: RunRecord, value = ""): Run | undefined {
  const wanted = comparable(value);
  return runs.find((run) => comparable(run.value) === wanted);
}

/** The record after one more run. An attempt replaces nothing. */
export function withRun({ runs, forgotten }: RunRecord, run: Run): RunRecord {
  const values = runs.filter((old) => old.value);
  if (run.state !== "trying" && !run.value) {
    runs = values;
  } else if (run.state !== "trying" && values.length >= MAX_VALUES) {
    const dropped = comparable(values[0]?.value);
    // A date that was mistyped into the future must not block all dates before it.
    if (beginsWithDate(dropped) && dropped < comparable(run.value) && dropped > (forgotten ?? "")) forgotten = dropped;
    runs = runs.filter((old) => old !== values[0]);
  }
  return { runs: [...runs, run], forgotten };
}

/** Whether a value may have been dropped. Only of dates is the order known. */
export function forgot({ forgotten = "" }: RunRecord, value: string): boolean {
  return beginsWithDate(value) && comparable(value) <= forgotten;
}

export function rfc3339(instant: number): string {
  return new Date(instant).toISOString().replace(/\.?0*Z$/, "Z");
}

function comparable(value = ""): string {
  return inUtc(value) ?? value;
}

/** Spells an RFC 3339 time the same way for every zone, to the nanosecond. */
function inUtc(text: string): string | undefined {
  const [, seconds, fraction = "", zone] =
    /^(.{10}T(?:[01]\d|2[0-3]):\d\d:\d\d)(?:[.,](\d+))?(Z|[-+]\d\d:\d\d)$/.exec(text) ?? [];
  const instant = Date.parse(`${seconds}${zone}`);
  if (!seconds || !beginsWithDate(seconds) || Number.isNaN(instant)) return undefined;
  return new Date(instant)
    .toISOString()
    .replace(/\.000Z$/, `.${fraction.slice(0, 9)}`)
    .replace(/\.?0*$/, "Z");
}

function beginsWithDate(text: string): boolean {
  const date = text.slice(0, 10);
  return /^\d{4}-\d\d-\d\d$/.test(date) && new Date(date).toJSON()?.slice(0, 10) === date; // Date rolls 30 February over
}
