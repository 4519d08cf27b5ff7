import { Readable } from "node:stream";
import type { Connection } from "./connection.js";
import { ignore, type Submittable } from "./driver.js";
import { type Kind, kindOf } from "./sqltext.js";

/**
 * How much of a COPY's output is buffered for a slow reader. Without the adapter, the server can get ahead of the
 * reader by as much as the sockets' buffers hold. This is more than that.
 */
const READ_AHEAD_BYTES = 16 << 20;

/**
 * The Statement (statement.ts) for a submittable: a query object that handles the protocol itself, such as a cursor, a
 * stream or a pg.Query. Rows reach the caller as usual. But the end of the query is held back until the outcome is
 * known, so that it doesn't report success before the adapter's transaction around it has committed.
 */
export class Submitted {
  /** What the query does to the transaction, such as "begin" or "commit". */
  readonly kind: Kind;
  readonly text: string | undefined;
  /** Whether the caller would miss an error that comes after the last row, such as a failed commit. */
  readonly missesLateErrors: boolean;
  /** Whether the caller has closed the cursor. */
  closed = false;
  /** Resolves when the outcome has been delivered to the caller. It is undefined until `answer` is called. */
  answered: Promise<void> | undefined;
  readonly #connection: Connection;
  readonly #submittable: Submittable;
  /** "finished" means that the server has completed the query without an error. */
  #state: "queued" | "sent" | "finished" = "queued";
  /** Delivers the end of a COPY's output, which #holdEnd has held back. */
  #endStream: (() => void) | undefined;

  constructor(connection: Connection, submittable: Submittable, callback: unknown) {
    // pg-query-stream wraps a cursor. A stream of bytes, rather than of rows, is the output of a COPY.
    const cursor = submittable.cursor ?? submittable;
    const isCopyOut = submittable instanceof Readable && !submittable.readableObjectMode;
    this.text = connection.textOf(cursor);
    this.kind = kindOf(this.text);
    this.missesLateErrors = typeof submittable.read === "function" && !isCopyOut;
    this.#connection = connection;
    this.#submittable = submittable;
    submittable.callback ??= callback;
    this.#holdClose(cursor);
    if (isCopyOut) this.#holdEnd(submittable);
  }

  /**
   * Sends the query, and resolves when the server has completed it. It intercepts the two handlers by which pg would
   * tell the submittable of its end. `answer` calls them later.
   */
  async send(): Promise<void> {
    if (this.closed) return; // pg would wait forever for somebody to read a closed cursor
    const submittable = this.#submittable;
    const { handleError, handleReadyForQuery } = submittable;
    this.#state = "sent";
    try {
      await new Promise((resolve, reject) => {
        submittable.handleReadyForQuery = resolve;
        submittable.handleError = reject;
        this.#connection.query(submittable);
      });
      this.#state = "finished";
    } finally {
      Object.assign(submittable, { handleError, handleReadyForQuery });
    }
  }

  /**
   * Tells the submittable of its end once `outcome` settles, which is after any commit that the adapter adds. It
   * returns what client.query must return.
   */
  answer(outcome: Promise<unknown>): Submittable {
    outcome.then(
      () => this.#finish(),
      (error: unknown) => this.#fail(error),
    );
    this.answered = outcome.then(ignore, ignore);
    return this.#submittable;
  }

  #finish(): void {
    if (this.#state === "finished") this.#submittable.handleReadyForQuery(this.#connection.messages);
    this.#endStream?.();
  }

  #fail(error: unknown): void {
    if (this.#state === "finished" && this.missesLateErrors) this.#finish(); // a cursor that has all its rows ignores errors
    else this.#submittable.handleError(error, this.#connection.messages);
  }

  /** Wraps cursor.close, so that closing a cursor which has been sent completes only once the outcome is delivered. */
  #holdClose(cursor: Submittable): void {
    const close = cursor.close?.bind(cursor);
    if (!close) return;
    cursor.close = (callback) => {
      this.closed = true;
      if (this.#state === "queued") return close(callback);
      // Close it now, but report that only with the outcome: by a promise, or by the callback if there is one.
      close(ignore);
      if (!callback) return this.answered;
      void this.answered?.then(callback);
      return undefined;
    };
  }

  /**
   * Holds back the end of a COPY's output until #finish. It also buffers up to READ_AHEAD_BYTES. Otherwise, the commit
   * could wait for a reader that is itself waiting for the statement's locks.
   */
  #holdEnd(stream: Readable): void {
    const push = stream.push.bind(stream);
    stream.push = (chunk: unknown, encoding) => {
      // A result of true asks the source for more data. A chunk of null is the end of the stream.
      if (chunk !== null) return push(chunk, encoding) || stream.readableLength < READ_AHEAD_BYTES;
      stream._read = ignore; // the source has ended, and expects no further call
      this.#endStream = () => push(null);
      return false;
    };
  }
}
