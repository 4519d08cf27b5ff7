// Gives the three forms of client.query one shape: promises, callbacks and submittables.
import type { Callback, Client, Submittable } from "./driver.js";
import { type Kind, kindOf } from "./sqltext.js";

export interface Sendable {
  readonly kind: Kind;
  /** A prepared statement that is run by its name alone has no text. */
  readonly text?: string;
  /** Sends the statement. The caller learns nothing of the outcome yet. */
  send(): Promise<unknown>;
}

export interface Statement extends Sendable {
  /** Whether it is BEGIN without options, which can't fail, and so may be sent later. */
  readonly isPlainBegin?: boolean;
  /** Whether the caller would miss an error that comes after the last row. */
  readonly missesLateErrors: boolean;
  /** Passes the outcome on to the caller. It returns what client.query returns. */
  answer(outcome: Promise<unknown>): unknown;
}

type Query = Client["query"];

export function statementOf(query: Query, connection: unknown, config: unknown, values: unknown, last: unknown): Statement {
  if (config === null || config === undefined) throw new TypeError("the query is null or undefined");
  const fields = (typeof config === "string" ? { text: config } : config) as Partial<Submittable>;
  const valuesAreCallback = typeof values === "function";
  const callback = last ?? (valuesAreCallback ? values : fields.callback);
  if (typeof fields.submit === "function") return submitted(query, connection, fields as Submittable, callback);
  if (callback && typeof callback !== "function") throw new TypeError("the query's callback is not a function");

  const withoutCallback: unknown = fields.callback ? Object.create(fields, { callback: { writable: true } }) : config;
  return {
    ...classify(fields),
    isPlainBegin: typeof fields.text === "string" && /^begin;?$/i.test(fields.text) && !("name" in fields && fields.name),
    missesLateErrors: false,
    send: () => query(withoutCallback, valuesAreCallback ? undefined : values) as Promise<unknown>,
    answer: (outcome) => {
      if (!callback) return outcome;
      outcome.then((result) => (callback as Callback)(null, result), callback as Callback);
      return undefined;
    },
  };
}

function classify({ text }: { text?: unknown }): Pick<Sendable, "kind" | "text"> {
  return typeof text === "string" ? { kind: kindOf(text), text } : { kind: "other" };
}

/** Holds back the submittable's end, so that it does not report success before its transaction has committed. */
function submitted(query: Query, connection: unknown, submittable: Submittable, callback: unknown): Statement {
  submittable.callback ??= callback;
  const { handleError, handleReadyForQuery } = submittable;
  const cursor = submittable.cursor ?? submittable;
  const wasClosed = watchClose(cursor);
  const reads = typeof submittable.read === "function";
  let finished = false;

  const send = async () => {
    if (wasClosed()) return; // pg would wait forever for somebody to read it
    try {
      await new Promise((resolve, reject) => {
        submittable.handleReadyForQuery = resolve;
        submittable.handleError = reject;
        query(submittable);
      });
      finished = true;
    } finally {
      Object.assign(submittable, { handleError, handleReadyForQuery });
    }
  };
  const finish = () => {
    if (finished) submittable.handleReadyForQuery(connection);
  };
  const fail = (error: unknown) => {
    if (finished && reads) finish(); // a cursor that has all its rows ignores errors
    else submittable.handleError(error, connection);
  };
  return {
    ...classify(cursor),
    missesLateErrors: reads,
    send,
    answer: (outcome) => {
      outcome.then(finish, fail);
      return submittable;
    },
  };
}

/** Returns a function that says whether the cursor has been closed. */
function watchClose(cursor: Submittable): () => boolean {
  const { close } = cursor;
  let closed = false;
  if (close) {
    cursor.close = (...args) => {
      closed = true;
      return close.apply(cursor, args);
    };
  }
  return () => closed;
}
