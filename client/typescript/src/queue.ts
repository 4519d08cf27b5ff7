import { ATTEMPT_MS, type Cluster } from "./cluster.js";
import { type Credentials, REREAD_MS } from "./credentials.js";
import type { Answer, Message, Node } from "./node.js";
import { whenHung } from "./prober.js";
import { Scope } from "./scope.js";
import { type Signal, sleep } from "./time.js";

// Proxies take a request that is silent for 30 or 60 seconds as a sign that the node is dead.
const RESEND_MS = 22_000;
// The old request stays open for this long, so the waiter is never disconnected.
const OVERLAP_MS = 3000;

/**
 * Sends an acquire that waits. The result is undefined when it is time to send it again. The old request's
 * answer is then ignored: under the same key, the new one gets that answer, too. `stretch` multiplies the timeouts.
 */
export async function stand(
  cluster: Cluster,
  node: Node,
  message: Message,
  waitMs: number,
  stretch: number,
  signal: Signal,
): Promise<Answer | undefined> {
  const { credentials } = cluster.settings;
  const request = new Scope(signal);
  const watching = new Scope(request.signal);
  const long = waitMs > RESEND_MS;
  const answer = node
    .exchange(message, long ? RESEND_MS + OVERLAP_MS : waitMs + stretch * ATTEMPT_MS, request.signal)
    .finally(() => request.abort());
  whenHung(cluster, node, stretch, watching.signal, () => request.abort(new Error("the node has stopped answering")));
  try {
    // If the request ends first, it aborts the sleep, and its answer counts.
    const due = [
      ...(credentials.tokenCanChange ? [newToken(credentials, watching.signal)] : []),
      ...(long ? [sleep(RESEND_MS, watching.signal)] : []),
    ];
    return await Promise.race([answer, Promise.race(due).then(() => (watching.signal.aborted ? answer : undefined))]);
  } finally {
    watching.abort();
    request.timeout(OVERLAP_MS);
  }
}

/** Resolves when the token has changed, or the signal aborts. A node ends a wait when it drops the old token. */
async function newToken(credentials: Credentials, signal: Signal): Promise<void> {
  for (const { token } = credentials; token === credentials.token && !signal.aborted; ) {
    await sleep(REREAD_MS, signal);
    if (!signal.aborted) await credentials.refresh();
  }
}
