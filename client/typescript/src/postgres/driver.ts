// The parts of node-postgres that the adapter uses. They are declared here, so that the package needs no other.
// Those that pg or knex don't document are marked as internal. The adapter checks that they exist, or can do without.

export type Callback = (error: unknown, result?: unknown) => void;

/** Sends a statement of the adapter's own. */
export type Send = (text: string, values?: unknown[]) => Promise<{ rowCount: number; rows: Record<string, unknown>[] }>;

export interface Emitter {
  on(event: string, listener: (...args: never[]) => void): unknown;
  prependListener(event: string, listener: (...args: never[]) => void): unknown;
  emit(event: string, ...args: unknown[]): boolean;
}

export interface Client extends Emitter {
  /** Internal. Emits the server's messages, and has the text of each named statement. */
  connection: Emitter & { parsedStatements?: Record<string, unknown> };
  /** Internal. */
  connectionParameters?: { query_timeout?: number };
  /** Internal. knex sets it for the time of a transaction. Older releases leave it behind. */
  __knexTxId?: string;
  pipeline?: boolean;
  getTransactionStatus?: () => string | null;
  /** Internal. Whether all queries have been answered. */
  readyForQuery?: boolean;
  query(config: unknown, values?: unknown, callback?: unknown): unknown;
  connect(): Promise<unknown>;
  end(...args: unknown[]): Promise<unknown>;
  /** pg.Pool sets it anew for each checkout. */
  release?: (error?: unknown) => void;
}

export interface QueryConfig {
  text?: unknown;
  name?: string;
  values?: unknown;
  callback?: unknown;
  query_timeout?: number;
}

/** A query that speaks the protocol by itself, such as a cursor or a COPY stream. */
export interface Submittable extends QueryConfig {
  /** pg-query-stream keeps its text in a pg-cursor. */
  cursor?: Submittable;
  read?: unknown;
  close?: (callback?: () => void) => unknown;
  submit: unknown;
  handleError: (error: unknown, connection: unknown) => void;
  handleReadyForQuery: (connection: unknown) => void;
}

export interface PgPool extends Emitter {
  Client: new (options: unknown) => Client;
  options: { onConnect?: (client: Client) => unknown };
  totalCount: number;
  idleCount: number;
  waitingCount: number;
  /** Internal. It has the clients that were checked out before the first `fenced`. */
  _clients?: Client[];
  query(config: string | QueryConfig | undefined, ...rest: unknown[]): unknown;
  connect(callback?: (error: unknown, client?: Client, release?: unknown) => void): Promise<Client> | undefined;
}

/** The pool of knex. */
export interface TarnPool {
  /** Internal, like creator and validate. */
  used: { resource: Client }[];
  creator(callback: (error: Error | null, client: Client) => void): Promise<Client> | undefined;
  validate(client: Client): boolean | Promise<boolean>;
  numUsed(): number;
  numFree(): number;
  numPendingAcquires(): number;
  on(event: "acquireSuccess", listener: (id: number, client: Client) => void): void;
  acquire(): { promise: Promise<Client> };
  release(client: Client): boolean;
}

export interface KnexClient {
  driverName?: string;
  config?: { connectionPool?: object };
  pool?: TarnPool;
  driver: Pick<PgPool, "Client"> & { Pool: { prototype: object } };
}

const AS_TEXT = { getTypeParser: () => String };

/** The program's type parsers don't see the results of the adapter's statements. */
export function senderOf(query: Client["query"]): Send {
  return (text, values) => query({ text, values, types: AS_TEXT }) as ReturnType<Send>;
}

export function unsupported(missing: string): TypeError {
  return new TypeError(`fenced doesn't support this driver, because it lacks ${missing}; use pg 8, and knex 3 if you use knex`);
}

/** The SQLSTATE of an error that the server has sent. */
export function sqlstate(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : undefined;
}

export function ignore(): void {}
