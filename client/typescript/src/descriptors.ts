// Shares the process's file descriptors among the connections of all its clients (C20). When the descriptors run out, a
// request closes connections that are idle or serve less urgent requests, so that leases can still be renewed.

import { closeSync, openSync, readFileSync } from "node:fs";
import type { ClientRequest } from "node:http";
import type { Socket } from "node:net";
import { now } from "./time.js";

/**
 * What a request is for, from the least urgent to the most:
 * - "ping" tests or opens a connection to a node that is not in use.
 * - "wait" stays open for long: an acquire that waits for its lease, or a watch.
 * - "check" tests whether a node is alive, or polls the list of members.
 * - "call" is any request without another purpose.
 * - "release" releases a lease, or cancels an acquire.
 * - "renewal" renews leases.
 */
const PURPOSES = ["ping", "wait", "check", "call", "release", "renewal"] as const;
export type Purpose = (typeof PURPOSES)[number];

/** How many connections are closed when a request gets no descriptor. */
const CLOSED_AT_ONCE = 4;
/** After a request has got no descriptor, less urgent requests may open no connection for this long. */
const RESERVED_MS = 1000;

/** What a connection is used for, or was last used for. */
interface Use {
  purpose: Purpose;
  /** The request in flight. It is undefined while the connection is idle. */
  request: ClientRequest | undefined;
  /** When the request ended. */
  endedAt?: number;
}

/** The open connections, oldest first. */
const connections = new Map<Socket, Use>();
/** For each purpose that has run short of descriptors, the time until which less urgent requests may not connect. */
const reservedUntil = new Map<Purpose, number>();
/** The cached result of descriptorLimit. */
let limit: number | undefined;

/** Returns how many files the process may open, or Infinity if /proc doesn't say. */
export function descriptorLimit(): number {
  try {
    limit ??= Number(/^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8"))?.[1] ?? Infinity);
  } catch {
    limit = Infinity;
  }
  return limit;
}

/**
 * Returns a lower bound on the fraction of its descriptors that the process uses, from 0 to 1. A newly opened file gets
 * the lowest free descriptor, so all lower ones are in use.
 */
export function descriptorsUsed(): number {
  if (descriptorLimit() === Infinity) return 0;
  try {
    const probe = openSync("/dev/null", "r");
    closeSync(probe);
    return probe / descriptorLimit();
  } catch (error) {
    return isShortage(error as NodeJS.ErrnoException) ? 1 : 0;
  }
}

/** @internal Reports whether an error means that the process or the system has no descriptors left. */
export function isShortage({ code }: NodeJS.ErrnoException): boolean {
  return code === "EMFILE" || code === "ENFILE";
}

/** @internal Records that a request uses a connection. */
export function track(socket: Socket, request: ClientRequest, purpose: Purpose): void {
  if (socket.destroyed) return;
  if (!connections.has(socket)) socket.once("close", () => connections.delete(socket));
  const use: Use = { purpose, request };
  connections.set(socket, use);
  request.once("close", () => {
    use.request = undefined;
    use.endedAt = now();
  });
}

/** @internal Returns for how long a connection has been idle, or 0 if it is in use. */
export function idleMs(socket: Socket): number {
  return now() - (connections.get(socket)?.endedAt ?? now());
}

/**
 * Reports whether a request may open a connection. It may not while descriptors are reserved for a more urgent purpose.
 */
export function mayConnect(purpose: Purpose): boolean {
  return ![...reservedUntil].some(([other, until]) => urgency(other) > urgency(purpose) && now() < until);
}

/**
 * Frees descriptors for a request that got none. It closes idle connections first, and then those of less urgent
 * requests. Within each group, the least urgent go first, and among those the newest.
 */
export function makeRoom(purpose: Purpose): void {
  // A ping is the least urgent request, and closes nothing.
  if (purpose === "ping") return;
  reservedUntil.set(purpose, now() + RESERVED_MS);
  const newestFirst = [...connections].filter(([socket, use]) => !socket.destroyed && mayClose(purpose, use)).reverse();
  // Adding PURPOSES.length makes every busy connection cost more than any idle one.
  const cost = (use: Use) => urgency(use.purpose) + (use.request ? PURPOSES.length : 0);
  const cheapest = newestFirst.sort(([, a], [, b]) => cost(a) - cost(b));
  for (const [socket, { request }] of cheapest.slice(0, CLOSED_AT_ONCE)) {
    if (request) request.destroy(Object.assign(new Error("closed for a more urgent request"), { code: "EMFILE" }));
    else socket.destroy();
  }
}

/** Reports whether a request with this purpose may close a connection to get its descriptor. */
function mayClose(purpose: Purpose, use: Use): boolean {
  if (use.purpose === "ping") return true; // the connection is only a spare
  // A connection of a check, a release or a renewal may be closed only for a release or a renewal.
  if (!isShared(use.purpose) && urgency(purpose) < urgency("release")) return false;
  // The connection must be idle, or serve a less urgent request.
  return !use.request || urgency(use.purpose) < urgency(purpose);
}

/**
 * Each node has two pools of connections: a shared one for waits and ordinary calls, and one for all other purposes,
 * which waits and calls therefore can't use up. This reports whether a purpose uses the shared pool.
 */
export function isShared(purpose: Purpose): boolean {
  return purpose === "wait" || purpose === "call";
}

function urgency(purpose: Purpose): number {
  return PURPOSES.indexOf(purpose);
}
