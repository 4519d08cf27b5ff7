import { STATUS_CODES } from "node:http";
import { RefusedError } from "./errors.js";
import type { Answer, Node } from "./node.js";
import { type Code, parse, type Problem } from "./wire.js";

/** What a failed attempt says about its call (P10). */
export type Verdict =
  | "refused" // no attempt has changed anything
  | "rejected" // this attempt changed nothing, and a retry would fare no better
  | "unavailable" // this attempt changed nothing
  | "unknown"; // this attempt may have been applied

const NOT_ACCEPTED: readonly string[] = ["no_leader", "shutting_down", "overloaded", "not_ready", "not_live"] satisfies Code[];
/** What a node with TLS answers to plain HTTP. It comes from Go's server, so it has none of our headers. */
const NEEDS_TLS = "Client sent an HTTP request to an HTTPS server";

/** Judges an answer that is not the document that was asked for. The error quotes no foreign page, which could show our credentials. */
export function judge(
  what: string,
  node: Node,
  { status, headers, body }: Answer,
  sentBytes = 0,
): { verdict: Verdict; error: Error } {
  const problem = headers["content-type"]?.startsWith("application/problem+json") ? parse<Problem>(body, "code") : undefined;
  const ours = status >= 400 && problem && (status !== 503 || NOT_ACCEPTED.includes(problem.code)) ? problem : undefined;
  const text = ours
    ? `${ours.code}: ${ours.detail ?? ours.title}${sizes(ours, sentBytes)}`
    : describeForeign(node, status, body, sentBytes);
  if (status < 300 || status >= 500 || ours?.code === "key_expired") {
    return { verdict: ours && status === 503 ? "unavailable" : "unknown", error: new Error(text) };
  }
  const verdict = ours && [404, 409, 412, 422].includes(status) ? "refused" : "rejected";
  return { verdict, error: new RefusedError(`${what}: ${text}`, status, ours) };
}

function describeForeign(node: Node, status: number, body: Buffer, sentBytes: number): string {
  const title = `${status} ${STATUS_CODES[status] ?? ""}`;
  if (status === 400 && node.url.protocol === "http:" && body.includes(NEEDS_TLS)) {
    return `${title}: the server at ${node.toString()} accepts only TLS: write its endpoint with https://`;
  }
  const size = status === 413 ? ` (the request has ${sentBytes} bytes)` : "";
  return `${title} from a proxy or other server at ${node.toString()}, not from fencepost${size}`;
}

/** Older nodes leave the size and the limit out of their text. */
function sizes(problem: Problem, sentBytes: number): string {
  if (problem.code !== "too_large" || !problem.detail?.endsWith("larger than allowed")) return "";
  return ` (the request has ${sentBytes} bytes, and the limit for ${problem.field} is ${problem.limit_bytes})`;
}
