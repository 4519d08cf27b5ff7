// Sends the request with which an acquire waits in the cluster's queue, and decides when it must be sent again (C9).

import { ATTEMPT_MS, type Cluster } from "./cluster.js";
import { type Credentials, REREAD_MS } from "./credentials.js";
import type { Answer, Message, Node } from "./node.js";
import { whenHung } from "./prober.js";
import { Scope } from "./scope.js";
import { type Signal, sleep } from "./time.js";

// A waiting request is resent after this time, because proxies take 30 or 60 seconds of silence to mean a dead node.
const RESEND_MS = 22_000;
// When a request is resent, the old one stays open for this long, so that the cluster never sees the waiter as
// disconnected.
const OVERLAP_MS = 3000;

/**
 * Stands in the cluster's queue: sends one attempt of an acquire that waits for up to `waitMs`, and returns the answer.
 * It throws a NetworkError if the request fails, or the node hangs. `stretch` multiplies the timeouts; the caller
 * raises it after attempts have timed out.
 *
 * It returns undefined when the caller must resend the request: after RESEND_MS, or when the auth token has changed. A
 * later answer to the old request is ignored. The new request has the same idempotency key, so it gets that answer,
 * too.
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
  // Aborting `request` closes the HTTP request. Aborting `watching` stops only the probes and timers that watch it.
  const request = new Scope(signal);
  const watching = new Scope(request.signal);
  const long = waitMs > RESEND_MS;
  // For a long wait, this request stays open until just after the next one is sent. For a short wait, its timeout is
  // the wait plus the usual timeout of an attempt.
  const answer = node
    .exchange(message, long ? RESEND_MS + OVERLAP_MS : waitMs + stretch * ATTEMPT_MS, request.signal)
    .finally(() => request.abort());
  // Probe the node during the wait, and abort the request if the node hangs.
  whenHung(cluster, node, stretch, watching.signal, () => request.abort(new Error("the node has stopped answering")));
  try {
    // The promises in `due` resolve when it is time to resend. They also resolve when the request ends, since that
    // aborts `watching`. In that case, the request's own outcome is returned.
    const due = [
      ...(credentials.tokenCanChange ? [newToken(credentials, watching.signal)] : []),
      ...(long ? [sleep(RESEND_MS, watching.signal)] : []),
    ];
    // Return the answer if the request has ended, and undefined if it is time to resend.
    return await Promise.race([answer, Promise.race(due).then(() => (watching.signal.aborted ? answer : undefined))]);
  } finally {
    watching.abort();
    request.timeout(OVERLAP_MS);
  }
}

/**
 * Resolves when the auth token has changed, or the signal aborts. The wait must then be resent, because a node ends it
 * once the old auth token is no longer accepted.
 */
async function newToken(credentials: Credentials, signal: Signal): Promise<void> {
  for (const { token } = credentials; token === credentials.token && !signal.aborted; ) {
    await sleep(REREAD_MS, signal);
    if (!signal.aborted) await credentials.refresh();
  }
}
