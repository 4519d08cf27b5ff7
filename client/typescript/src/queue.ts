import { ATTEMPT_MS, MAX_STRETCH } from "./cluster.js";
import { type Credentials, REREAD_MS } from "./credentials.js";
import type { Answer, Message, Node } from "./node.js";
import { Scope } from "./scope.js";
import { sleep } from "./time.js";

// Proxies take a request that is silent for 30 or 60 seconds as a sign that the node is dead.
const RESEND_MS = 22_000;
// The old request stays open for this long, so the waiter is never disconnected.
const OVERLAP_MS = 3000;
// Two missed probes are noticed before a new leader gives up on the waiters that have not come back.
const PROBE_MS = 1000;

/**
 * Sends an acquire that waits. The result is undefined when it is time to send it again. The old request's
 * answer is then ignored: under the same key, the new one gets that answer, too. `stretch` multiplies the timeouts.
 */
export async function stand(
  node: Node,
  message: Message,
  waitMs: number,
  stretch: number,
  credentials: Credentials,
  signal: AbortSignal,
): Promise<Answer | undefined> {
  const request = new Scope(signal);
  const watching = new Scope(request.signal);
  const long = waitMs > RESEND_MS;
  const answer = node
    .exchange(message, long ? RESEND_MS + OVERLAP_MS : waitMs + stretch * ATTEMPT_MS, request.signal)
    .finally(() => request.abort());
  void abortIfHung(node, request, stretch * PROBE_MS, watching.signal);
  try {
    // If the request ends first, it aborts the sleep, and its answer counts.
    const due = [newToken(credentials, watching.signal), ...(long ? [sleep(RESEND_MS, watching.signal)] : [])];
    return await Promise.race([answer, Promise.race(due).then(() => (watching.signal.aborted ? answer : undefined))]);
  } finally {
    watching.abort();
    request.timeout(OVERLAP_MS);
  }
}

/** Resolves when the token has changed, or the signal aborts. A node ends a wait when it drops the old token. */
async function newToken(credentials: Credentials, signal: AbortSignal): Promise<void> {
  for (const { token } = credentials; token === credentials.token && !signal.aborted; ) {
    await sleep(REREAD_MS, signal);
    if (!signal.aborted) await credentials.refresh();
  }
}

/** A waiting request is silent as long as all is well, so only another request can tell whether the node hangs. */
async function abortIfHung(node: Node, request: Scope, limitMs: number, signal: AbortSignal): Promise<void> {
  await sleep(PROBE_MS, signal);
  for (let missed = 0; !signal.aborted;) {
    const pause = sleep(PROBE_MS, signal);
    const tookMs = await probe(node, limitMs, signal);
    missed = tookMs === undefined ? missed + 1 : 0;
    if (tookMs !== undefined) limitMs = Math.min(Math.max(PROBE_MS, 2 * tookMs), MAX_STRETCH * PROBE_MS);
    if (missed === 2 && !signal.aborted) request.abort(new Error("the node has stopped answering"));
    await pause;
  }
}

// All waiters at a node share what one probe has found.
const lastAlive = new WeakMap<Node, { at: number; tookMs: number }>();

/** How long the node took to answer, if it did. */
async function probe(node: Node, limitMs: number, signal: AbortSignal): Promise<number | undefined> {
  const began = performance.now();
  const last = lastAlive.get(node);
  if (last && began - last.at < PROBE_MS / 2) return last.tookMs;
  try {
    await node.exchange({ method: "GET", path: "/livez" }, limitMs, signal);
  } catch {
    return undefined;
  }
  const at = performance.now();
  lastAlive.set(node, { at, tookMs: at - began });
  return at - began;
}
