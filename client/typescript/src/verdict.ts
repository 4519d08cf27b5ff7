// Decides what an HTTP answer other than a success means for its call: whether the request may have been applied, and
// whether a retry can help. A "problem" is the JSON document in which a node describes an error.

import { STATUS_CODES } from "node:http";
import { RefusedError } from "./errors.js";
import type { Answer, Node } from "./node.js";
import { type Code, parse, type Problem } from "./wire.js";

/** What a failed attempt says about its call (P10). */
export type Verdict =
  | "refused" // the cluster has decided, and no attempt of the call has changed anything
  | "rejected" // this attempt changed nothing, and a retry would fare no better; earlier attempts may have been applied
  | "unavailable" // this attempt changed nothing, and a retry may succeed
  | "unknown"; // this attempt may have been applied

/**
 * The codes with which a node's 503 says that it has not accepted the request. Any other 503 leaves the outcome
 * unknown.
 */
const NOT_ACCEPTED: readonly string[] = ["no_leader", "shutting_down", "overloaded", "not_ready", "not_live"] satisfies Code[];
/** What a node with TLS answers to plain HTTP. It comes from Go's server, so it has none of our headers. */
const NEEDS_TLS = "Client sent an HTTP request to an HTTPS server";

/** A node's own error that is not a refusal, such as "no_leader". */
class NodeError extends Error {}

/** Reports whether an error is a node's own answer, and not a proxy's or a failure on the network. */
export function isFromNode(error: unknown): boolean {
  return error instanceof NodeError || (error instanceof RefusedError && error.problem !== undefined);
}

/**
 * Returns the verdict and the error for an answer that is not the expected success (C1, C2). `what` names the call, and
 * `sentBytes` is the size of the request's body. The error never quotes a page from a proxy or other server, because
 * that could show our credentials.
 */
export function judge(
  what: string,
  node: Node,
  { status, headers, body }: Answer,
  sentBytes = 0,
): { verdict: Verdict; error: Error } {
  const problem = headers["content-type"]?.startsWith("application/problem+json") ? parse<Problem>(body, "code") : undefined;
  // `ours` is the problem, if it can be trusted to come from a node: the status must be an error, and a 503 must have
  // one of the codes in NOT_ACCEPTED. Otherwise it is undefined.
  const ours = status >= 400 && problem && (status !== 503 || NOT_ACCEPTED.includes(problem.code)) ? problem : undefined;
  const text = ours ? `${ours.code}: ${ours.detail ?? ours.title}` : describeForeign(node, status, body, sentBytes);
  // Three kinds of answer leave the outcome unknown:
  // - A 2xx. It gets here only without the expected body, so it may be a proxy's.
  // - A 5xx. The exception is a node's own 503, which says that the request was not accepted.
  // - "key_expired", which means that the cluster no longer remembers whether it applied the request.
  if (status < 300 || status >= 500 || ours?.code === "key_expired") {
    const error = ours ? new NodeError(text) : new Error(text);
    return { verdict: ours && status === 503 ? "unavailable" : "unknown", error };
  }
  // With these statuses, the cluster has decided on the request itself, which settles earlier attempts, too (C1). Any
  // other, such as a 401 or a proxy's 4xx, says nothing about earlier attempts.
  const verdict = ours && [404, 409, 412, 422].includes(status) ? "refused" : "rejected";
  return { verdict, error: new RefusedError(`${what}: ${text}`, status, ours) };
}

/** Describes an answer that did not come from fencepost's API. */
function describeForeign(node: Node, status: number, body: Buffer, sentBytes: number): string {
  const title = `${status} ${STATUS_CODES[status] ?? ""}`;
  if (status === 400 && node.url.protocol === "http:" && body.includes(NEEDS_TLS)) {
    return `${title}: the server at ${node.toString()} accepts only TLS: write its endpoint with https://`;
  }
  const size = status === 413 ? ` (the request has ${sentBytes} bytes)` : "";
  return `${title} from a proxy or other server at ${node.toString()}, not from fencepost${size}`;
}
