// Limits how many acquires of this process wait in the cluster's queues, because each keeps a connection open (C20).
//
// A "seat" is the permission to send such a waiting request. A waiter without a seat is "standing": it waits inside the
// process for a seat, and may meanwhile poll for its lease with requests that don't wait.

import { descriptorLimit } from "./descriptors.js";
import { Gate } from "./gate.js";
import { Scope } from "./scope.js";
import { type Signal, sleep } from "./time.js";

/**
 * There is one seat for this many file descriptors. A waiter has two connections while it resends its request, so all
 * waiters together use at most half of the descriptors.
 */
const DESCRIPTORS_PER_SEAT = 4;
/** From this many waiters on, with or without a seat, `crowded` is true. */
const CROWD = 32;
/** The shortest pause between two polls for one lease. */
const POLL_MS = 1000;
/** The limit on the polls for all leases together. */
const MAX_POLLS_PER_SECOND = 50;

/**
 * The seats, which all clients of the process share. A Gate is a first-come, first-served semaphore. A user enters it
 * with a signal, and leaves it when that signal aborts.
 */
let seats: Gate | undefined;
/** For each lease, the line of its standing waiters. Only the first in the line polls. */
const standing = new Map<string, Gate>();

/**
 * Reports whether many acquires are waiting. A further one should then first try without waiting, so that it asks for a
 * seat only if its lease is held.
 */
export function crowded(): boolean {
  return (seats?.users ?? 0) >= CROWD;
}

/**
 * One waiter's request for a seat. The waiter keeps the seat, or its place in line for one, until the signal aborts.
 *
 * For each lease, the first standing waiter polls. Otherwise the waiters of one lease could occupy all seats, and keep
 * other waiters from getting a lease that is free.
 */
export class Seat {
  /** Whether this waiter has a seat. */
  taken: boolean;
  /** Identifies the lease in the map `standing`. */
  readonly #lease: string;
  /** Lasts while this waiter is standing: it aborts when the waiter gets a seat, or its wait ends. */
  readonly #standing: Scope;
  /** Resolves when this waiter is the first in its lease's line, or is no longer standing. */
  #first: Promise<void> | undefined;

  constructor(lease: string, waitMs: number, signal: Signal) {
    seats ??= new Gate(Math.floor(descriptorLimit() / DESCRIPTORS_PER_SEAT));
    this.taken = !seats.full;
    this.#lease = lease;
    this.#standing = new Scope(signal).timeout(this.taken ? Infinity : waitMs);
    void seats.enter(signal).then(() => {
      this.taken = true;
      this.#standing.abort();
    });
  }

  /** Resolves when the waiter should send its next request: it has a seat, it is time to poll, or its wait has ended. */
  async turn(): Promise<void> {
    if (this.taken || this.#standing.signal.aborted) return;
    this.#first ??= this.#lineUp();
    await this.#first;
    // standing.size leases have one polling waiter each. Pause long enough to stay within MAX_POLLS_PER_SECOND.
    await sleep(Math.max(POLL_MS, (1000 * standing.size) / MAX_POLLS_PER_SECOND), this.#standing.signal);
  }

  /** Joins the line of this lease's standing waiters. It resolves when this waiter is the first, or stops standing. */
  #lineUp(): Promise<void> {
    const { signal } = this.#standing;
    const line = standing.get(this.#lease) ?? new Gate(1);
    standing.set(this.#lease, line);
    const first = line.enter(signal);
    signal.addEventListener("abort", () => {
      if (line.users === 0) standing.delete(this.#lease);
    });
    return first;
  }
}
