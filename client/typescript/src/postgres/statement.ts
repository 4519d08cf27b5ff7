// pg's client.query has three forms: it returns a promise, takes a callback, or takes a "submittable" such as a cursor.
// This file wraps each in a Statement, which separates sending the query from delivering its outcome. So the Session
// can call the SQL guard before the query, and commit before the caller sees the result.

import { types } from "node:util";
import { MAX_TIMER_MS } from "../time.js";
import type { Connection } from "./connection.js";
import { type Callback, ignore, type QueryConfig, type Submittable } from "./driver.js";
import { type Kind, kindOf } from "./sqltext.js";
import { Submitted } from "./submitted.js";

/** A query that a Transaction can run. */
export interface Sendable {
  readonly kind: Kind;
  readonly text?: string | undefined;
  /** Sends the statement, and resolves with its result. The caller of client.query is not notified yet. */
  send(): Promise<unknown>;
}

/** One call of client.query by the program. */
export interface Statement extends Sendable {
  /** Whether the caller would miss an error that comes after the last row, such as a failed commit. */
  readonly missesLateErrors?: boolean;
  /** Whether it is a cursor that the caller has closed. */
  readonly closed?: boolean;
  /** Whether query_timeout has passed. */
  readonly timedOut?: boolean;
  /**
   * Advice to put into the field `hint` of the query_timeout error. The error's message must stay the same as pg's,
   * because programs recognize the error by it.
   */
  timeoutHint?: string;
  /** Resolves when the outcome has been delivered to the caller. It is undefined until `answer` is called. */
  readonly answered: Promise<void> | undefined;
  /** Delivers the outcome to the caller once it is settled. It returns what client.query must return. */
  answer(outcome: Promise<unknown>): unknown;
}

/** Creates the Statement for the three arguments of client.query. */
export function statementOf(connection: Connection, config: unknown, values: unknown, last: unknown): Statement {
  if (config === null || config === undefined) throw new TypeError("the query is null or undefined");
  const fields = (typeof config === "string" ? { text: config } : config) as Partial<Submittable>;
  const valuesAreCallback = typeof values === "function";
  const callback = last ?? (valuesAreCallback ? values : fields.callback);
  // pg recognizes a submittable by its method `submit`. Submitted is the Statement for those.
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
    // Copy the query and its values. It is sent only after the guard, and by then the caller may have changed its
    // objects for the next query.
    const given = values || config.values;
    const copy = {
      ...config,
      text: config.text,
      values: Array.isArray(given) ? given.map(copyValue) : given,
      callback: undefined,
      // If #limit enforces the timeout, turn pg's own off by making it as long as possible. A value of 0 would mean the
      // pool's timeout.
      query_timeout: this.#timeoutMs ? MAX_TIMER_MS : config.query_timeout,
    };
    // Keep the prototype, so that the copy still has the properties that the query inherits.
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

  /**
   * Rejects if the outcome takes longer than query_timeout. As in pg, the time counts from the call of client.query,
   * and a statement that has begun is not stopped.
   */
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

/** Rethrows the error with a stack trace that leads to the code which awaits the query, as pg does. */
function rethrowAtCaller(error: unknown): never {
  if (error instanceof Error) Error.captureStackTrace(error);
  throw error;
}

/** Returns a copy of a query's parameter that pg encodes just like the original, but that later changes don't affect. */
function copyValue(value: unknown): unknown {
  // An object with the method toPostgres encodes itself, and is passed on as it is.
  if (typeof value !== "object" || value === null || "toPostgres" in value) return value;
  // A subclass of Date is not copied, because it may have a time zone of its own.
  if (types.isDate(value)) return Object.getPrototypeOf(value) === Date.prototype ? new Date(value) : value;
  if (ArrayBuffer.isView(value)) return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  try {
    // pg sends any other object as JSON, so its JSON text serves as the copy.
    return Array.isArray(value) ? value.map(copyValue) : JSON.stringify(value);
  } catch {
    return value; // pg will report the error when it encodes the value
  }
}
