import { type Client, ignore, type QueryConfig, type Send, senderOf, sqlstate, unsupported } from "./driver.js";

/** The errors with which the server ends a session: on request, or after too long in a transaction. */
const SESSION_ENDED: unknown[] = ["57P01", "25P03", "25P04"];

/** A pg client as it was before the adapter took over its queries, and what the server last said about its state. */
export class Connection {
  readonly query: Client["query"];
  readonly send: Send;
  /** Why the session has ended. */
  broken: unknown;
  /** "I" outside of a transaction. It is undefined before the first answer. */
  status: string | undefined;
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
    this.query = client.query.bind(client);
    this.send = senderOf(this.query);
    // Without a listener, the error of an ended session would crash the process.
    client.on("error", ignore);
    // This must precede pg's own listener, which calls the program back.
    client.connection.prependListener("readyForQuery", ({ status }: { status: string }) => {
      this.status = status;
    });
  }

  /** What pg passes to a submittable. */
  get messages(): unknown {
    return this.#client.connection;
  }

  /** The query_timeout that the adapter has to keep. In pipeline mode, that is left to pg, which closes the connection. */
  timeoutOf(config: QueryConfig): number | undefined {
    if (this.#client.pipeline) return undefined;
    return config.query_timeout || this.#client.connectionParameters?.query_timeout;
  }

  /** Whether the server has answered all statements, and its transaction has not failed. */
  get canCommit(): boolean {
    return this.broken === undefined && this.#client.readyForQuery === true && this.status === "T";
  }

  /** A prepared statement can be run by its name alone. */
  textOf({ text, name }: QueryConfig): string | undefined {
    const found = name && !text ? this.#client.connection.parsedStatements?.[name] : text;
    return typeof found === "string" ? found : undefined;
  }

  /** Whether a transaction is open. pg reports an error before the status that follows it, so this may have to ask. */
  async inTransaction(): Promise<boolean> {
    if (this.broken !== undefined) return false;
    if (!this.#client.readyForQuery || this.status === undefined) await this.send("");
    if (this.status === undefined) throw unsupported("the event readyForQuery");
    return this.status !== "I";
  }

  /** Reads a setting. Unlike a SELECT, this takes no snapshot. */
  async show(name: string): Promise<unknown> {
    const { rows } = await this.send(`SHOW ${name}`);
    return rows[0]?.[name];
  }

  /** Whether the session has ended, given the error of a statement. */
  endedBy(error: unknown): boolean {
    if (SESSION_ENDED.includes(sqlstate(error))) this.broken ??= error;
    return this.broken !== undefined;
  }

  /** Leaves no transaction open. If it has to close the connection for that, the pool drops it. */
  async rollBack(): Promise<void> {
    try {
      if (await this.inTransaction()) await this.send("ROLLBACK");
    } catch (error) {
      this.broken ??= error;
    }
    if (this.broken !== undefined) await this.#client.end().catch(ignore);
  }
}
