// All clients of a process share its file descriptors. When they run out, a request closes less urgent connections.
import { closeSync, openSync, readFileSync } from "node:fs";
import type { ClientRequest } from "node:http";
import type { Socket } from "node:net";
import { now } from "./time.js";

/**
 * What a request is for, from the least urgent to the most. A check is a probe or a poll of the members.
 * A ping tests or opens a connection to a node that is not in use.
 */
const PURPOSES = ["ping", "wait", "check", "call", "release", "renewal"] as const;
export type Purpose = (typeof PURPOSES)[number];

/** How many connections are closed to make room for one. */
const CLOSED_AT_ONCE = 4;
/** For how long less urgent requests leave that room alone. */
const RESERVED_MS = 1000;

/** What a connection was last used for. It has no request while it is idle. */
interface Use {
  purpose: Purpose;
  request: ClientRequest | undefined;
  endedAt?: number;
}

/** The open connections, oldest first. */
const connections = new Map<Socket, Use>();
const reservedUntil = new Map<Purpose, number>();
let limit: number | undefined;

/** How many files the process may open. It is Infinity if the system doesn't say. */
export function descriptorLimit(): number {
  try {
    limit ??= Number(/^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8"))?.[1] ?? Infinity);
  } catch {
    limit = Infinity;
  }
  return limit;
}

/** Which part of its descriptors the process uses at least, from 0 to 1. It goes by the lowest free number. */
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

/** @internal */
export function isShortage({ code }: NodeJS.ErrnoException): boolean {
  return code === "EMFILE" || code === "ENFILE";
}

/** @internal Notes that a request uses a connection. */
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

/** @internal For how long a connection has had no request. */
export function idleMs(socket: Socket): number {
  return now() - (connections.get(socket)?.endedAt ?? now());
}

/** Whether a request may open a connection, or has to leave the descriptors to a more urgent one. */
export function mayConnect(purpose: Purpose): boolean {
  return ![...reservedUntil].some(([other, until]) => urgency(other) > urgency(purpose) && now() < until);
}

/** Closes connections for a request that got no descriptor: idle ones, and then the newest of less urgent requests. */
export function makeRoom(purpose: Purpose): void {
  if (purpose === "ping") return;
  reservedUntil.set(purpose, now() + RESERVED_MS);
  const newestFirst = [...connections].filter(([socket, use]) => !socket.destroyed && mayClose(purpose, use)).reverse();
  const cost = (use: Use) => urgency(use.purpose) + (use.request ? PURPOSES.length : 0);
  const cheapest = newestFirst.sort(([, a], [, b]) => cost(a) - cost(b));
  for (const [socket, { request }] of cheapest.slice(0, CLOSED_AT_ONCE)) {
    if (request) request.destroy(Object.assign(new Error("closed for a more urgent request"), { code: "EMFILE" }));
    else socket.destroy();
  }
}

/** Waits and calls share their connections. The others' are reserved, and only a release or a renewal may close one. */
function mayClose(purpose: Purpose, use: Use): boolean {
  if (use.purpose === "ping") return true; // the connection is only a spare
  if (!isShared(use.purpose) && urgency(purpose) < urgency("release")) return false;
  return !use.request || urgency(use.purpose) < urgency(purpose);
}

export function isShared(purpose: Purpose): boolean {
  return purpose === "wait" || purpose === "call";
}

function urgency(purpose: Purpose): number {
  return PURPOSES.indexOf(purpose);
}
