// The types of the parts of node-postgres (pg) and knex that the adapter uses. They are declared here, so that this
// package depends on neither. "Internal" marks what those libraries don't document. The adapter either checks that such
// a part exists, or can do without it.

export type Callback = (error: unknown, result?: unknown) => void;

/** Sends a statement of the adapter's own. */
export type Send = (text: string, values?: unknown[]) => Promise<{ rowCount: number; rows: Record<string, unknown>[] }>;

export interface Emitter {
  on(event: string, listener: (...args: never[]) => void): unknown;
  prependListener(event: string, listener: (...args: never[]) => void): unknown;
  emit(event: string, ...args: unknown[]): boolean;
}

/** A pg.Client: one connection to the database. */
export interface Client extends Emitter {
  /** Internal. Emits the server's messages, and has the text of each named statement. */
  connection: Emitter & { parsedStatements?: Record<string, unknown> };
  /** Internal. */
  connectionParameters?: { query_timeout?: number };
  /** Internal. knex sets it while the client is in a transaction. Older releases don't remove it afterwards. */
  __knexTxId?: string;
  /** Whether the client sends queries without waiting for the answers to earlier ones. */
  pipeline?: boolean;
  /** Returns "I" outside of a transaction, "T" in one, and "E" in a failed one. Older releases of pg lack it. */
  getTransactionStatus?: () => string | null;
  /** Internal. Whether all queries have been answered. */
  readyForQuery?: boolean;
  query(config: unknown, values?: unknown, callback?: unknown): unknown;
  connect(): Promise<unknown>;
  end(...args: unknown[]): Promise<unknown>;
  /** Returns the client to its pool. pg.Pool sets a new function at each checkout. */
  release?: (error?: unknown) => void;
}

export interface QueryConfig {
  text?: unknown;
  name?: string;
  values?: unknown;
  callback?: unknown;
  query_timeout?: number;
}

/** A query object that handles the protocol itself, such as a cursor or a COPY stream. */
export interface Submittable extends QueryConfig {
  /** pg-query-stream keeps its text in a pg-cursor. */
  cursor?: Submittable;
  read?: unknown;
  close?: (callback?: () => void) => unknown;
  /** pg recognizes a submittable by this method. */
  submit: unknown;
  /** pg calls this when the query has failed. */
  handleError: (error: unknown, connection: unknown) => void;
  /** pg calls this when the server has completed the query. */
  handleReadyForQuery: (connection: unknown) => void;
}

export interface PgPool extends Emitter {
  Client: new (options: unknown) => Client;
  options: { onConnect?: (client: Client) => unknown };
  totalCount: number;
  idleCount: number;
  waitingCount: number;
  /**
   * Internal. All clients of the pool. The adapter needs it for those that were checked out before the first `fenced`.
   */
  _clients?: Client[];
  query(config: string | QueryConfig | undefined, ...rest: unknown[]): unknown;
  connect(callback?: (error: unknown, client?: Client, release?: unknown) => void): Promise<Client> | undefined;
}

/** A pool of the library tarn, which knex uses. */
export interface TarnPool {
  /** Internal. The clients that are checked out. */
  used: { resource: Client }[];
  /** Internal. Opens a new client. It either returns a promise, or calls the callback. */
  creator(callback: (error: Error | null, client: Client) => void): Promise<Client> | undefined;
  /** Internal. Is called before each checkout. If the result is false, the pool drops the client. */
  validate(client: Client): boolean | Promise<boolean>;
  numUsed(): number;
  numFree(): number;
  numPendingAcquires(): number;
  on(event: "acquireSuccess", listener: (id: number, client: Client) => void): void;
  acquire(): { promise: Promise<Client> };
  release(client: Client): boolean;
}

/** The `client` property of a knex instance. It is not a connection: it holds knex's driver and pool. */
export interface KnexClient {
  driverName?: string;
  /** `connectionPool` is a pool that the program has given to knex, in place of knex's own. */
  config?: { connectionPool?: object };
  pool?: TarnPool;
  driver: Pick<PgPool, "Client"> & { Pool: { prototype: object } };
}

/** A value for pg's option `types` that leaves each column as a string. */
const AS_TEXT = { getTypeParser: () => String };

/** Returns a Send that uses this query function. Its results are plain text, and bypass the program's type parsers. */
export function senderOf(query: Client["query"]): Send {
  return (text, values) => query({ text, values, types: AS_TEXT }) as ReturnType<Send>;
}

/** Returns the error for a driver that lacks something which the adapter needs. */
export function unsupported(missing: string): TypeError {
  return new TypeError(`fenced doesn't support this driver, because it lacks ${missing}; use pg 8, and knex 3 if you use knex`);
}

/** The SQLSTATE of an error that the server has sent. */
export function sqlstate(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : undefined;
}

export function ignore(): void {}
