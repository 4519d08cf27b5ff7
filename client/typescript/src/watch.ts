// Implements Client.watch (C13). A "stream" here is one HTTP response with server-sent events from one node. When a
// stream breaks, the watch resumes with a new one at any node, and drops the events that it has already delivered.
// Besides events, a stream has messages that only report its position: the index up to which it has sent all events.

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
  /** Reports only on leases and keys whose name begins with this prefix. */
  prefix?: string | undefined;
  /** The kinds of events to report. Default: all. */
  kinds?: readonly ("lease" | "kv" | "refused")[] | undefined;
  /**
   * The first index to report, such as a key's version plus 1. By default, the watch begins when you first ask the
   * generator for an event.
   */
  from?: number | undefined;
  /** Include renewals, which are many. */
  renewals?: boolean | undefined;
  signal?: AbortSignal | undefined;
}

// A stream that is silent for this long is taken as broken. A healthy one reports its position every 10 seconds.
const SILENCE_MS = 25_000;

/**
 * Tracks which events a watch has delivered, across its streams.
 *
 * One log entry can have several events, and only the last of them has the id from which a watch resumes. So if a
 * stream breaks in the middle of an entry, the next one repeats that entry's first events, which must be skipped.
 */
class Position {
  /** All events up to this index have been delivered. It is undefined until the position is known. */
  done: number | undefined;
  /** How many messages have arrived, on all streams together. */
  messages = 0;
  /** The latest entry: its index, how many of its events were delivered, and how many the current stream has sent. */
  #entry = { index: 0, delivered: 0, read: 0 };

  newStream(): void {
    this.#entry.read = 0;
  }

  /**
   * Advances the position by one message, and returns its event. It returns undefined if the message has no event, or
   * the event was delivered before.
   */
  take({ event: name, id, data }: StreamMessage): WatchEvent | undefined {
    if (name === "compacted") throw compacted(data);
    const event = data ? parse<WatchEvent>(data, "index") : undefined;
    if ((data && !event) || (id !== undefined && !/^\d+$/.test(id))) throw new Error("the stream is not fencepost's");
    const done = this.done ?? 0;
    if (id !== undefined) this.done = Math.max(done, Number(id));
    this.messages++;
    if (!event || event.index <= done) return undefined;
    if (event.index !== this.#entry.index) this.#entry = { index: event.index, delivered: 0, read: 0 };
    // Skip the events of this entry that an earlier stream has delivered.
    if (++this.#entry.read <= this.#entry.delivered) return undefined;
    this.#entry.delivered++;
    return event;
  }
}

/** Returns the error for a "compacted" message, which says that the node no longer has the next events. */
function compacted(data = ""): RefusedError {
  const oldest = parse<Schemas["Compacted"]>(data, "oldest")?.oldest ?? 0;
  const title = `the events before index ${oldest} are no longer kept`;
  return new RefusedError(`watch: compacted: ${title}`, 410, { code: "compacted", status: 410, title, oldest });
}

export async function* watch(cluster: Cluster, options: WatchOptions): AsyncGenerator<WatchEvent, void> {
  // Don't use yield*. It would pass an error that the consumer throws into the generator, as Readable.from does, on to
  // `follow`, which would take it for a broken stream.
  for await (const event of follow(cluster, options)) yield event;
}

/** Yields the events of one stream after another, until the signal aborts or an error is final. */
async function* follow(
  cluster: Cluster,
  { prefix, kinds = [], from, renewals, signal }: WatchOptions,
): AsyncGenerator<WatchEvent, void> {
  if (from !== undefined && !(Number.isSafeInteger(from) && from >= 0))
    throw new RangeError(`from must be an index, not ${from}`);
  const query = new URLSearchParams(kinds.map((kind): [string, string] => ["kind", kind]));
  if (prefix) query.set("prefix", wellFormed(prefix, "prefix"));
  if (renewals) query.set("renewals", "true");
  const position = new Position();
  // `from: 0` is treated like no `from`.
  if (from) position.done = from - 1;

  const began = now();
  // `outage` logs a warning if no node can be reached for a while. members.follow polls the cluster's members until
  // `unfollow` is called.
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
        if (position.messages > before + 1) [failures, compactions] = [1, 0]; // the stream worked beyond its first message
        if (refusedAs(error, "compacted")) {
          // Another node may still have the events, so give up only after as many such errors as there are nodes.
          if (++compactions >= cluster.pool.nodes.length) throw error;
        } else if (error instanceof RefusedError && error.status !== 429 && !cluster.awaitsToken(error)) {
          // This refusal is neither a rate limit (429) nor a 401 during a rotation of the auth token (awaitsToken).
          // It is final, except for a proxy's 404 (awaitsRoute) after the watch has had a message.
          if (position.messages === 0 || !cluster.awaitsRoute(error)) throw error;
        } else if (position.messages === 0 && now() - began >= cluster.settings.patienceMs) {
          // The patience applies only until the first message. After that, the watch retries forever.
          throw error instanceof RefusedError
            ? error
            : new UnavailableError(`watch: unavailable: ${describe(error)}`, { cause: error });
        }
        if (position.messages > before) outage.end();
        outage.failed(error);
        // Leave the node, unless the fault is this process's own (`local`). `silent` means that the node timed out.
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

/**
 * Opens one stream, and yields its new events. It never returns: when the stream ends, it throws. `limitMs` is the
 * timeout for the headers of the answer.
 */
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
  // Silence on a connection that has worked before may mean that a NAT has dropped all of the client's connections.
  // `suspect` marks this connection as such, and with a timeout also schedules a ping of another node. `end` cancels
  // that ping. `closeUnproven` closes the idle connections that may be dead.
  const silence = new Silence(cluster, node);
  const onConnected = (reused: boolean) => {
    if (reused) silence.suspect(limitMs);
  };
  try {
    const response = await node.open({ method: "GET", path, headers, purpose: "wait", onConnected }, scope.signal);
    silence.end();
    silence.suspect(); // the connection has worked, so later silence may mean that a NAT has dropped it
    // Record whether the auth token was accepted.
    await credentials.note(token, response.statusCode);
    if (response.statusCode !== 200 || !response.headers["content-type"]?.startsWith("text/event-stream")) {
      // `judge` turns an unexpected answer into an error.
      throw judge("watch", node, await node.read(response, scope.signal)).error;
    }
    // Record that the client has reached the cluster at least once.
    cluster.pool.worked = true;
    const parser = new StreamParser();
    position.newStream();
    scope.timeout(SILENCE_MS);
    for await (const text of response.setEncoding("utf8") as AsyncIterable<string>) {
      // Move to a new connection after the TLS files have changed (C16), once there is a position to resume from.
      if (credentials.tls !== tls && position.done !== undefined) throw new Error("the TLS files have changed");
      const before = position.messages;
      for (const message of parser.push(text)) {
        scope.timeout(Infinity); // the time that the consumer takes must not count as the node's silence
        const event = position.take(message);
        if (event) yield event;
        signal.throwIfAborted();
      }
      if (position.messages > before) scope.timeout(SILENCE_MS);
    }
    throw new Error(`${node.toString()}: the stream has ended`);
  } catch (error) {
    // If only `scope` has aborted, the stream has timed out. `true` below means that the request was sent.
    if (scope.signal.aborted && !signal.aborted) silence.closeUnproven();
    throw scope.signal.aborted ? node.failure(error, true, scope.signal) : error;
  } finally {
    silence.end();
    scope.abort();
  }
}
