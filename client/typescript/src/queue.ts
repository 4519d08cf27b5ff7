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
 * answer is then ignored: under the same key, the new one gets that answer, too.
 */
export async function stand(
  node: Node,
  message: Message,
  waitMs: number,
  limitMs: number,
  credentials: Credentials,
  signal: AbortSignal,
): Promise<Answer | undefined> {
  const request = new Scope(signal);
  const watching = new Scope(request.signal);
  const long = waitMs > RESEND_MS;
  const answer = node
    .exchange(message, long ? RESEND_MS + OVERLAP_MS : waitMs + limitMs, request.signal)
    .finally(() => request.abort());
  void abortIfHung(node, request, watching.signal);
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
async function abortIfHung(node: Node, request: Scope, signal: AbortSignal): Promise<void> {
  await sleep(PROBE_MS, signal);
  for (let missed = 0; !signal.aborted;) {
    const pause = sleep(PROBE_MS, signal);
    missed = (await alive(node, signal)) ? 0 : missed + 1;
    if (missed === 2 && !signal.aborted) request.abort(new Error("the node has stopped answering"));
    await pause;
  }
}

// All waiters at a node share what one probe has found.
const lastAlive = new WeakMap<Node, number>();

async function alive(node: Node, signal: AbortSignal): Promise<boolean> {
  if (performance.now() - (lastAlive.get(node) ?? -Infinity) < PROBE_MS / 2) return true;
  try {
    await node.exchange({ method: "GET", path: "/livez" }, PROBE_MS, signal);
    lastAlive.set(node, performance.now());
    return true;
  } catch {
    return false;
  }
}
