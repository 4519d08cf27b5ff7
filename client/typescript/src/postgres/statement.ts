// Gives the three forms of client.query one shape: promises, callbacks and submittables.
import { types } from "node:util";
import { MAX_TIMER_MS } from "../time.js";
import type { Connection } from "./connection.js";
import { type Callback, ignore, type QueryConfig, type Submittable } from "./driver.js";
import { type Kind, kindOf } from "./sqltext.js";
import { Submitted } from "./submitted.js";

export interface Sendable {
  readonly kind: Kind;
  readonly text?: string | undefined;
  /** Sends the statement. The caller learns nothing of the outcome yet. */
  send(): Promise<unknown>;
}

export interface Statement extends Sendable {
  /** Whether the caller would miss an error that comes after the last row. */
  readonly missesLateErrors?: boolean;
  /** Whether it is a cursor that the caller has closed. */
  readonly closed?: boolean;
  /** Whether query_timeout has passed. */
  readonly timedOut?: boolean;
  /** The `hint` of that error. Its message stays pg's, because programs have nothing else to know it by. */
  timeoutHint?: string;
  /** Resolves when `answer` has told the caller. */
  readonly answered: Promise<void> | undefined;
  /** Passes the outcome on to the caller. It returns what client.query returns. */
  answer(outcome: Promise<unknown>): unknown;
}

export function statementOf(connection: Connection, config: unknown, values: unknown, last: unknown): Statement {
  if (config === null || config === undefined) throw new TypeError("the query is null or undefined");
  const fields = (typeof config === "string" ? { text: config } : config) as Partial<Submittable>;
  const valuesAreCallback = typeof values === "function";
  const callback = last ?? (valuesAreCallback ? values : fields.callback);
  if (typeof fields.submit === "function") return new Submitted(connection, fields as Submittable, callback);
  if (callback && typeof callback !== "function") throw new TypeError("the query's callback is not a function");
  return new Query(connection, fields, valuesAreCallback ? undefined : values, callback as Callback | undefined);
}

/** A statement whose whole result goes to a promise or a callback. */
class Query implements Statement {
  readonly kind: Kind;
  readonly text: string | undefined;
  timedOut = false;
  timeoutHint?: string;
  answered: Promise<void> | undefined;
  readonly #connection: Connection;
  readonly #config: unknown;
  readonly #callback: Callback | undefined;
  readonly #timeoutMs: number | undefined;

  constructor(connection: Connection, config: QueryConfig, values: unknown, callback: Callback | undefined) {
    this.text = connection.textOf(config);
    this.kind = kindOf(this.text);
    this.#connection = connection;
    this.#callback = callback;
    this.#timeoutMs = connection.timeoutOf(config);
    // The statement is sent after the guard. By then, the caller may have changed its objects for the next one.
    const given = values || config.values;
    const copy = {
      ...config,
      text: config.text,
      values: Array.isArray(given) ? given.map(copyValue) : given,
      callback: undefined,
      query_timeout: this.#timeoutMs ? MAX_TIMER_MS : config.query_timeout, // pg takes 0 for the pool's limit
    };
    this.#config = Object.setPrototypeOf(copy, Object.getPrototypeOf(config) as object | null);
  }

  send(): Promise<unknown> {
    return this.#connection.query(this.#config) as Promise<unknown>;
  }

  answer(outcome: Promise<unknown>): unknown {
    const limited = this.#timeoutMs ? this.#limit(outcome) : outcome;
    this.answered = limited.then(ignore, ignore);
    const callback = this.#callback;
    if (!callback) return limited.catch(rethrowAtCaller);
    limited.then((result) => callback(null, result), callback);
    return undefined;
  }

  /** As in pg, query_timeout counts from the call, and doesn't stop a statement that has begun. */
  #limit(outcome: Promise<unknown>): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.timedOut = true;
        const error: Error & { hint?: string } = new Error("Query read timeout");
        if (this.timeoutHint) error.hint = this.timeoutHint;
        reject(error);
      }, this.#timeoutMs);
      void outcome.then(resolve, reject).then(() => clearTimeout(timer));
    });
  }
}

/** As in pg, the stack leads to the code that awaits the query. */
function rethrowAtCaller(error: unknown): never {
  if (error instanceof Error) Error.captureStackTrace(error);
  throw error;
}

/** Returns a value that pg encodes as it would encode this one now. */
function copyValue(value: unknown): unknown {
  if (typeof value !== "object" || value === null || "toPostgres" in value) return value;
  // A subclass may have a time zone of its own.
  if (types.isDate(value)) return Object.getPrototypeOf(value) === Date.prototype ? new Date(value) : value;
  if (ArrayBuffer.isView(value)) return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  try {
    return Array.isArray(value) ? value.map(copyValue) : JSON.stringify(value);
  } catch {
    return value; // pg reports it
  }
}
