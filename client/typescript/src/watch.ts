// Implements Client.watch (C13). A "stream" here is one HTTP response with server-sent events from one node. When a
// stream breaks, the watch resumes with a new one at any node, and drops the events that it has already delivered.
// Besides events, a stream has messages that only report its position: the index up to which it has sent all events.

import type { Cluster } from "./cluster.js";
import { refusedAs, RefusedError } from "./errors.js";
import type { StreamMessage } from "./stream.js";
import { type Retry, type Route, subscribe, type Subscriber } from "./subscription.js";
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
class Position implements Subscriber<WatchEvent> {
  /** All events up to this index have been delivered. It is undefined until the position is known. */
  done: number | undefined;
  /** How many messages have arrived, on all streams together. */
  messages = 0;
  /** The latest entry: its index, how many of its events were delivered, and how many the current stream has sent. */
  #entry = { index: 0, delivered: 0, read: 0 };
  /** The value of `messages` when the current stream began. */
  #messagesBefore = 0;
  /** How many streams were refused as "compacted" since one last worked beyond its first message. */
  #compactions = 0;
  readonly #cluster: Cluster;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  get canReconnect(): boolean {
    return this.done !== undefined;
  }

  newStream(): Record<string, number> {
    this.#entry.read = 0;
    this.#messagesBefore = this.messages;
    return this.done === undefined ? {} : { "last-event-id": this.done };
  }

  failed(error: unknown): Retry | undefined {
    if (!refusedAs(error, "compacted")) return undefined;
    // Another node may still have the events, so give up only after as many such errors as there are nodes.
    this.#compactions++;
    if (this.#compactions >= this.#cluster.pool.nodes.length) throw error;
    return "after backoff";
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
    if (this.messages > this.#messagesBefore + 1) this.#compactions = 0;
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
  const { prefix, kinds = [], from, renewals, signal } = options;
  if (from !== undefined && !(Number.isSafeInteger(from) && from >= 0))
    throw new RangeError(`from must be an index, not ${from}`);
  const query = new URLSearchParams(kinds.map((kind): [string, string] => ["kind", kind]));
  if (prefix) query.set("prefix", wellFormed(prefix, "prefix"));
  if (renewals) query.set("renewals", "true");
  const position = new Position(cluster);
  // `from: 0` is treated like no `from`.
  if (from) position.done = from - 1;

  const route: Route = {
    what: "watch",
    path: `/v1/watch?${query.toString()}`,
    patienceMs: cluster.settings.patienceMs,
    silenceMs: SILENCE_MS,
    signOfLife: "message",
  };
  // Don't use yield*. It would pass an error that the consumer throws into the generator, as Readable.from does, on to
  // `subscribe`, which would take it for a broken stream.
  for await (const event of subscribe(cluster, route, position, signal)) yield event;
}
