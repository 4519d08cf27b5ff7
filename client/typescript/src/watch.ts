import type { Cluster } from "./cluster.js";
import { authorization } from "./credentials.js";
import { describe, refusedAs, RefusedError, UnavailableError } from "./errors.js";
import { NetworkError, type Node } from "./node.js";
import { Outage } from "./outage.js";
import { Scope } from "./scope.js";
import { Silence } from "./silence.js";
import { type StreamMessage, StreamParser } from "./stream.js";
import { backoffMs, now, type Signal, sleep } from "./time.js";
import { judge } from "./verdict.js";
import { parse, type Schemas, type WatchEvent, wellFormed } from "./wire.js";

export interface WatchOptions {
  /** Only leases and keys whose name begins so. */
  prefix?: string | undefined;
  /** Default: all. */
  kinds?: readonly ("lease" | "kv" | "refused")[] | undefined;
  /** The first index wanted, such as a version plus 1. Default: from the first request for an event on. */
  from?: number | undefined;
  /** Include renewals, which are many. */
  renewals?: boolean | undefined;
  signal?: AbortSignal | undefined;
}

// A live stream tells its position every 10 seconds.
const SILENCE_MS = 25_000;

/** How far a watch has come. Only the last event of an entry has an id, so a new stream repeats an entry that was cut. */
class Position {
  /** All events up to this index were delivered. */
  done: number | undefined;
  /** Messages from all streams. */
  messages = 0;
  #entry = { index: 0, delivered: 0, read: 0 };

  newStream(): void {
    this.#entry.read = 0;
  }

  /** Returns the message's event, unless it has none, or that was delivered before. */
  take({ event: name, id, data }: StreamMessage): WatchEvent | undefined {
    if (name === "compacted") throw compacted(data);
    const event = data ? parse<WatchEvent>(data, "index") : undefined;
    if ((data && !event) || (id !== undefined && !/^\d+$/.test(id))) throw new Error("the stream is not fencepost's");
    const done = this.done ?? 0;
    if (id !== undefined) this.done = Math.max(done, Number(id));
    this.messages++;
    if (!event || event.index <= done) return undefined;
    if (event.index !== this.#entry.index) this.#entry = { index: event.index, delivered: 0, read: 0 };
    if (++this.#entry.read <= this.#entry.delivered) return undefined;
    this.#entry.delivered++;
    return event;
  }
}

function compacted(data = ""): RefusedError {
  const oldest = parse<Schemas["Compacted"]>(data, "oldest")?.oldest ?? 0;
  const title = `the events before index ${oldest} are no longer kept`;
  return new RefusedError(`watch: compacted: ${title}`, 410, { code: "compacted", status: 410, title, oldest });
}

export async function* watch(cluster: Cluster, options: WatchOptions): AsyncGenerator<WatchEvent, void> {
  // Not yield*: an error that the consumer throws in, as Readable.from does, must not count as a broken stream.
  for await (const event of follow(cluster, options)) yield event;
}

/** Follows one stream after another, at any node. */
async function* follow(
  cluster: Cluster,
  { prefix, kinds = [], from, renewals, signal }: WatchOptions,
): AsyncGenerator<WatchEvent, void> {
  if (from !== undefined && !(Number.isSafeInteger(from) && from >= 0))
    throw new RangeError(`from must be an index, not ${from}`);
  const query = new URLSearchParams(kinds.map((kind): [string, string] => ["kind", kind]));
  if (prefix) query.set("prefix", wellFormed(prefix));
  if (renewals) query.set("renewals", "true");
  const position = new Position();
  if (from) position.done = from - 1;

  const began = now();
  const outage = new Outage(cluster, "a watch");
  const scope = new Scope(signal);
  const unfollow = cluster.members.follow();
  try {
    for (let failures = 1, compactions = 0; ; failures++) {
      const before = position.messages;
      let node: Node | undefined;
      try {
        node = await cluster.pool.pick(scope.signal);
        yield* stream(cluster, node, `/v1/watch?${query.toString()}`, position, cluster.attemptMs(failures), scope.signal);
      } catch (error) {
        scope.signal.throwIfAborted();
        if (position.messages > before + 1) [failures, compactions] = [1, 0]; // it got beyond its first id
        if (refusedAs(error, "compacted")) {
          // Nodes keep events from different indexes on, so each is asked.
          if (++compactions >= cluster.pool.nodes.length) throw error;
        } else if (error instanceof RefusedError && error.status !== 429 && !cluster.awaitsToken(error)) {
          if (position.messages === 0 || !cluster.awaitsRoute(error)) throw error;
        } else if (position.messages === 0 && now() - began >= cluster.settings.patienceMs) {
          throw error instanceof RefusedError
            ? error
            : new UnavailableError(`watch: unavailable: ${describe(error)}`, { cause: error });
        }
        if (position.messages > before) outage.end();
        outage.failed(error);
        const local = error instanceof NetworkError && error.local;
        if (node && !local) cluster.pool.failed(node, error instanceof NetworkError && error.silent);
      }
      await sleep(backoffMs(failures), scope.signal);
    }
  } finally {
    scope.abort();
    unfollow();
  }
}

/** Yields the new events of one stream. It always ends by an error. */
async function* stream(
  cluster: Cluster,
  node: Node,
  path: string,
  position: Position,
  limitMs: number,
  signal: Signal,
): AsyncGenerator<WatchEvent, never> {
  const { credentials } = cluster.settings;
  await credentials.refresh();
  const { token, tls } = credentials;
  const scope = new Scope(signal).timeout(limitMs);
  const headers = {
    ...authorization(token),
    accept: "text/event-stream",
    ...(position.done !== undefined && { "last-event-id": position.done }),
  };
  const silence = new Silence(cluster, node);
  const onConnected = (reused: boolean) => {
    if (reused) silence.suspect(limitMs);
  };
  try {
    const response = await node.open({ method: "GET", path, headers, purpose: "wait", onConnected }, scope.signal);
    silence.end();
    silence.suspect(); // the connection has worked now
    await credentials.note(token, response.statusCode);
    if (response.statusCode !== 200 || !response.headers["content-type"]?.startsWith("text/event-stream")) {
      throw judge("watch", node, await node.read(response, scope.signal)).error;
    }
    cluster.pool.worked = true;
    const parser = new StreamParser();
    position.newStream();
    scope.timeout(SILENCE_MS);
    for await (const text of response.setEncoding("utf8") as AsyncIterable<string>) {
      if (credentials.tls !== tls && position.done !== undefined) throw new Error("the TLS files have changed");
      const before = position.messages;
      for (const message of parser.push(text)) {
        scope.timeout(Infinity); // a slow consumer is no silent node
        const event = position.take(message);
        if (event) yield event;
        signal.throwIfAborted();
      }
      if (position.messages > before) scope.timeout(SILENCE_MS);
    }
    throw new Error(`${node.toString()}: the stream has ended`);
  } catch (error) {
    if (scope.signal.aborted && !signal.aborted) silence.closeUnproven();
    throw scope.signal.aborted ? node.failure(error, true, scope.signal) : error;
  } finally {
    silence.end();
    scope.abort();
  }
}
