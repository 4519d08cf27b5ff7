// Keeps a stream of server-sent events open, for a watch or a mirror. A "stream" is one HTTP response from one node.
// When a stream breaks, the next one is opened at any node. A Subscriber interprets their messages.

import { Causes } from "./causes.js";
import type { Cluster } from "./cluster.js";
import { authorization } from "./credentials.js";
import { NetworkDeniedError, RefusedError, UnavailableError } from "./errors.js";
import { NetworkError, type Node } from "./node.js";
import { Outage } from "./outage.js";
import { Scope } from "./scope.js";
import { Silence } from "./silence.js";
import { type StreamMessage, StreamParser } from "./stream.js";
import { backoffMs, now, type Signal, sleep } from "./time.js";
import { judge } from "./verdict.js";

/** What to request, and how long to wait for it. */
export interface Route {
  /** Names the call in errors, such as "watch". */
  what: string;
  path: string;
  /** How long the request is retried before its first message. After that, it is retried forever. */
  patienceMs: number;
  /** A stream that is silent for this long is taken as broken. */
  silenceMs: number;
  /** What ends a silence: only a complete message, or any byte. */
  signOfLife: "message" | "byte";
}

/** Whether the next stream is opened without a pause, or after the usual backoff. */
export type Retry = "now" | "after backoff";

/** Interprets the messages of one stream after another. T is what it makes of a message. */
export interface Subscriber<T> {
  /** How many messages it has accepted, on all streams together. */
  readonly messages: number;
  /** Whether a new stream could replace the current one without a gap. */
  readonly canReconnect: boolean;
  /** Prepares for a new stream, and returns the headers that its request needs. */
  newStream(): Record<string, number>;
  /** Takes one message, and returns the value to yield, if any. It throws if the stream can't go on. */
  take(message: StreamMessage): T | undefined;
  /**
   * Is told why a stream has failed. For an error that is peculiar to its route, it says when to retry, or throws to
   * end the subscription. For any other error, it returns undefined.
   */
  failed(error: unknown, node: Node | undefined): Retry | undefined;
}

/** Yields the subscriber's values from one stream after another, until the signal aborts or an error is final. */
export async function* subscribe<T>(
  cluster: Cluster,
  route: Route,
  subscriber: Subscriber<T>,
  signal: Signal | undefined,
): AsyncGenerator<T, never> {
  const began = now();
  // `outage` logs a warning if all attempts fail for a while. members.follow polls the cluster's members until
  // `unfollow` is called.
  const outage = new Outage(cluster, `a ${route.what}`);
  const causes = new Causes();
  const scope = new Scope(signal);
  const unfollow = cluster.members.follow();
  try {
    for (let failures = 1; ; failures++) {
      const before = subscriber.messages;
      let node: Node | undefined;
      let retry: Retry | undefined;
      try {
        node = await cluster.pool.pick(scope.signal);
        yield* stream(cluster, node, route, subscriber, Math.min(cluster.attemptMs(failures), route.silenceMs), scope.signal);
      } catch (error) {
        scope.signal.throwIfAborted();
        if (subscriber.messages > before + 1) failures = 1; // the stream worked beyond its first message
        if (subscriber.messages > before) {
          causes.clear();
          outage.end();
        }
        causes.note(node, error);
        retry = subscriber.failed(error, node);
        if (!retry) throwIfFinal(cluster, route, error, causes, subscriber.messages > 0, now() - began);
        outage.failed(causes);
        // Leave the node, unless the fault is this process's own (`local`). `silent` means that the node timed out.
        const local = error instanceof NetworkError && error.local;
        if (node && !local) cluster.pool.failed(node, error instanceof NetworkError && error.silent);
      }
      if (retry !== "now") await sleep(backoffMs(failures), scope.signal);
    }
  } finally {
    scope.abort();
    unfollow();
  }
}

/** Throws if the error ends the subscription. `begun` says whether any stream has delivered a message. */
function throwIfFinal(cluster: Cluster, route: Route, error: unknown, causes: Causes, begun: boolean, elapsedMs: number): void {
  if (error instanceof NetworkDeniedError) throw error;
  if (error instanceof RefusedError && error.status !== 429 && !cluster.awaitsToken(error)) {
    // This refusal is neither a rate limit (429) nor a 401 during a rotation of the auth token (awaitsToken).
    // It is final, except for a proxy's 404 (awaitsRoute) after the first message.
    if (!begun || !cluster.awaitsRoute(error)) throw error;
  } else if (!begun && elapsedMs >= route.patienceMs) {
    throw error instanceof RefusedError
      ? error
      : new UnavailableError(`${route.what}: unavailable: ${causes.text}`, { cause: causes.error });
  }
}

/**
 * Opens one stream, and yields the subscriber's values. It never returns: when the stream ends, it throws. `limitMs` is the
 * timeout for the headers of the answer.
 */
async function* stream<T>(
  cluster: Cluster,
  node: Node,
  { what, path, silenceMs, signOfLife }: Route,
  subscriber: Subscriber<T>,
  limitMs: number,
  signal: Signal,
): AsyncGenerator<T, never> {
  const { credentials } = cluster.settings;
  await credentials.refresh();
  const { token, tls } = credentials;
  const scope = new Scope(signal).timeout(limitMs);
  const headers = { ...authorization(token), accept: "text/event-stream", ...subscriber.newStream() };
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
      throw judge(what, node, await node.read(response, scope.signal)).error;
    }
    // Record that the client has reached the cluster at least once.
    cluster.pool.worked = true;
    const parser = new StreamParser();
    scope.timeout(silenceMs);
    let heardAt = now();
    const leaveIfSilent = (callSentAt: number) => {
      // Bytes that a slow consumer has not read yet (readableLength) have been delivered, too.
      if (heardAt > callSentAt || response.readableLength > 0) return;
      scope.abort(new Error("the stream is silent, and another node has answered a call in this one's place"));
    };
    node.onOvertaken.add(leaveIfSilent);
    scope.addEventListener("abort", () => node.onOvertaken.delete(leaveIfSilent));
    for await (const text of response.setEncoding("utf8") as AsyncIterable<string>) {
      heardAt = now();
      // Move to a new connection after the TLS files have changed (C16), once there is a position to resume from.
      if (credentials.tls !== tls && subscriber.canReconnect) throw new Error("the TLS files have changed");
      const before = subscriber.messages;
      for (const message of parser.push(text)) {
        scope.timeout(Infinity); // the time that the consumer takes must not count as the node's silence
        const value = subscriber.take(message);
        if (value) yield value;
        signal.throwIfAborted();
      }
      if (signOfLife === "byte" || subscriber.messages > before) scope.timeout(silenceMs);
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
