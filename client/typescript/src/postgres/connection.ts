import { type Client, ignore, type QueryConfig, type Send, senderOf, sqlstate, unsupported } from "./driver.js";

/**
 * The SQLSTATEs with which the server terminates a session: on request (57P01), after being idle in a transaction for
 * too long (25P03), or after a transaction has taken too long (25P04).
 */
const SESSION_ENDED: unknown[] = ["57P01", "25P03", "25P04"];

/**
 * Direct access to a pg client, which bypasses the adapter's interception of its queries. It also tracks the state of
 * the database session.
 */
export class Connection {
  /** pg's original client.query. */
  readonly query: Client["query"];
  /** Sends a statement of the adapter's own. */
  readonly send: Send;
  /** The error that made the connection unusable, or undefined while it works. */
  broken: unknown;
  /**
   * The transaction status that the server last reported: "I" outside of a transaction, "T" in one, and "E" in a failed
   * one. It is undefined before the first answer.
   */
  status: string | undefined;
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
    this.query = client.query.bind(client);
    this.send = senderOf(this.query);
    // Without a listener, the error event of a terminated session would crash the process.
    client.on("error", ignore);
    // This listener must run before pg's own, which calls the program's callback.
    client.connection.prependListener("readyForQuery", ({ status }: { status: string }) => {
      this.status = status;
    });
  }

  /** pg's protocol connection, which the handlers of a cursor or stream expect as an argument. */
  get messages(): unknown {
    return this.#client.connection;
  }

  /**
   * Returns the query_timeout that the adapter must enforce for a query, if any. In pipeline mode, that is left to pg,
   * which closes the connection at the timeout.
   */
  timeoutOf(config: QueryConfig): number | undefined {
    if (this.#client.pipeline) return undefined;
    return config.query_timeout || this.#client.connectionParameters?.query_timeout;
  }

  /** Whether the server has answered all statements, and is in a transaction that has not failed. */
  get canCommit(): boolean {
    // pg sets readyForQuery once all queries have been answered.
    return this.broken === undefined && this.#client.readyForQuery === true && this.status === "T";
  }

  /**
   * Returns the SQL of a query, or undefined if it is unknown. A prepared statement can be run by its name alone, so
   * this may have to look it up.
   */
  textOf({ text, name }: QueryConfig): string | undefined {
    const found = name && !text ? this.#client.connection.parsedStatements?.[name] : text;
    return typeof found === "string" ? found : undefined;
  }

  /**
   * Reports whether a transaction is open. pg reports an error before the status that follows it has arrived. So if the
   * status may be outdated, this sends an empty query to get a new one.
   */
  async inTransaction(): Promise<boolean> {
    if (this.broken !== undefined) return false;
    if (!this.#client.readyForQuery || this.status === undefined) await this.send("");
    if (this.status === undefined) throw unsupported("the event readyForQuery");
    return this.status !== "I";
  }

  /** Reads a setting with SHOW. Unlike a SELECT, that doesn't make the transaction take its snapshot. */
  async show(name: string): Promise<unknown> {
    const { rows } = await this.send(`SHOW ${name}`);
    return rows[0]?.[name];
  }

  /** Takes the error of a statement, and reports whether the session has ended, by this error or earlier. */
  endedBy(error: unknown): boolean {
    if (SESSION_ENDED.includes(sqlstate(error))) this.broken ??= error;
    return this.broken !== undefined;
  }

  /** Rolls back the open transaction, if any. If that fails, it closes the connection, which the pool then drops. */
  async rollBack(): Promise<void> {
    try {
      if (await this.inTransaction()) await this.send("ROLLBACK");
    } catch (error) {
      this.broken ??= error;
    }
    if (this.broken !== undefined) await this.#client.end().catch(ignore);
  }
}
