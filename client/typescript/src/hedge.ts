import { type Answer, LINGER_MS, type Message, NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import { type Signal, type Stopwatch, timeout } from "./time.js";
import { Unanswered } from "./unanswered.js";

/** One sending of a request to a node. */
export interface Attempt {
  node: Node;
  /** A stopwatch that was started just before the attempt was sent. */
  sent: Stopwatch;
  /** The auth token that the attempt carries. */
  token: string;
}

/** An attempt that the hedge has sent, and has not closed yet. */
interface Open {
  attempt: Attempt;
  /** Aborting it closes the attempt. */
  scope: Scope;
  outcome: Promise<Answer | NetworkError>;
  /**
   * Whether its answer is no longer needed. An outdated attempt is not aborted right away, because that would close its
   * connection. It may keep running until another attempt succeeds.
   */
  outdated: boolean;
}

/**
 * Hedges a request: it keeps overdue attempts open while the next one is sent, and takes the first answer to any of
 * them. So a slow answer still counts (C18).
 */
export class Hedge {
  /** The request's attempts that have timed out. They are kept here because a renewal makes one call for each attempt. */
  readonly unanswered = new Unanswered();
  readonly #most: number;
  readonly #signal: Signal;
  /** The open attempts, oldest first. */
  #open: Open[] = [];

  /** If more than `most` attempts are open, the hedge closes the oldest. Aborting the signal closes them all. */
  constructor(most: number, signal: Signal) {
    this.#most = most;
    this.#signal = signal;
  }

  /**
   * Sends an attempt, and returns the first answer to it or to an earlier open attempt, together with the attempt that
   * was answered. It throws a NetworkError if the new attempt fails, or if there is no answer within `limitMs`.
   */
  async exchange(attempt: Attempt, message: Message, limitMs: number): Promise<Attempt & { answer: Answer }> {
    const scope = new Scope(this.#signal);
    let connected = false;
    const onConnected = (reused: boolean) => {
      connected = true;
      // Cancel the limit on connecting that #overdue may have set.
      scope.timeout(Infinity);
      message.onConnected?.(reused);
    };
    // The request itself has no timeout (Infinity), so that it can stay open after `limitMs`.
    const outcome = attempt.node.exchange({ ...message, onConnected }, Infinity, scope.signal).catch((error: unknown) => {
      if (error instanceof NetworkError) return error;
      throw error;
    });
    const newest = { attempt, scope, outcome, outdated: false };
    this.#open.push(newest);
    // Keep only the newest #most attempts.
    this.#close(this.#open.slice(0, -this.#most));

    const timer = new Scope();
    const overdue = timeout(limitMs, timer.signal).then(() => undefined);
    try {
      for (;;) {
        const wanted = this.#open.filter((open) => !open.outdated);
        const ended = await Promise.race([...wanted.map(async (open) => ({ open, result: await open.outcome })), overdue]);
        // `ended` is undefined if the time ran out before any attempt ended.
        if (!ended) return { ...attempt, answer: await this.#overdue(newest, message, connected, limitMs) };
        const { open, result } = ended;
        const succeeded = !(result instanceof NetworkError) && result.status === 200;
        if (succeeded) this.#supersede(open);
        this.#close([open]);
        // Ignore a network error or a 5xx of an older attempt, and keep waiting for the newest.
        if (result instanceof NetworkError) {
          if (open === newest) throw result;
        } else if (open === newest || result.status < 500) {
          return { ...open.attempt, answer: result };
        }
      }
    } finally {
      timer.abort();
    }
  }

  /**
   * Marks all open attempts as outdated, so that their answers are ignored. The hedge can then serve another request.
   */
  outdate(): void {
    for (const open of this.#open) open.outdated = true;
    this.unanswered.clear();
  }

  /**
   * After a success, closes the attempts that were already outdated, and marks those older than the successful one as
   * outdated.
   */
  #supersede(succeeded: Open): void {
    this.#close(this.#open.filter((open) => open.outdated));
    for (const open of this.#open.slice(0, this.#open.indexOf(succeeded))) open.outdated = true;
  }

  /**
   * Handles an attempt that has had no answer within its time. It throws a NetworkError, unless an answer arrives just
   * as the attempt is closed.
   * - An attempt that has a connection stays open.
   * - A renewal that is still connecting may keep trying, up to LINGER_MS (some seconds) after its start. It does no
   *   harm if it arrives late.
   * - Any other attempt that is still connecting is closed, so that it is definitely not applied.
   */
  async #overdue(open: Open, { purpose }: Message, connected: boolean, limitMs: number): Promise<Answer> {
    const late = `no answer within ${Math.round(limitMs)} ms`;
    if (connected || purpose === "renewal") {
      if (!connected) open.scope.timeout(LINGER_MS - limitMs);
      // The node may have read the request only if it was `connected`. `true` marks the error as a timeout.
      throw new NetworkError(`${open.attempt.node.toString()}: ${late}`, connected, true);
    }
    open.scope.abort(new Error(late));
    this.#close([open]);
    const result = await open.outcome;
    if (result instanceof NetworkError) throw result;
    return result;
  }

  #close(some: Open[]): void {
    this.#open = this.#open.filter((open) => !some.includes(open));
    for (const open of some) open.scope.abort();
  }
}
