import { type Answer, LINGER_MS, type Message, NetworkError, type Node } from "./node.js";
import { Scope } from "./scope.js";
import { type Signal, type Stopwatch, timeout } from "./time.js";

export interface Attempt {
  node: Node;
  /** Started before it was sent. */
  sent: Stopwatch;
  token: string;
}

interface Open {
  attempt: Attempt;
  scope: Scope;
  outcome: Promise<Answer | NetworkError>;
  /** Nobody needs its answer. Ending it would close its connection, so it may go on until the next success. */
  outdated: boolean;
}

/** Keeps overdue attempts open beside the next one, so that a slow answer still counts. */
export class Hedge {
  readonly #most: number;
  readonly #signal: Signal;
  /** The oldest first. */
  #open: Open[] = [];

  /** Beyond `most` attempts, it closes the oldest. The signal closes all. */
  constructor(most: number, signal: Signal) {
    this.#most = most;
    this.#signal = signal;
  }

  /** Sends an attempt, and returns the first answer to any. It throws if the new one fails or is overdue. */
  async exchange(attempt: Attempt, message: Message, limitMs: number): Promise<Attempt & { answer: Answer }> {
    const scope = new Scope(this.#signal);
    let connected = false;
    const onConnected = (reused: boolean) => {
      connected = true;
      scope.timeout(Infinity);
      message.onConnected?.(reused);
    };
    const outcome = attempt.node.exchange({ ...message, onConnected }, Infinity, scope.signal).catch((error: unknown) => {
      if (error instanceof NetworkError) return error;
      throw error;
    });
    const newest = { attempt, scope, outcome, outdated: false };
    this.#open.push(newest);
    this.#close(this.#open.slice(0, -this.#most));

    const timer = new Scope();
    const overdue = timeout(limitMs, timer.signal).then(() => undefined);
    try {
      for (;;) {
        const wanted = this.#open.filter((open) => !open.outdated);
        const ended = await Promise.race([...wanted.map(async (open) => ({ open, result: await open.outcome })), overdue]);
        if (!ended) return { ...attempt, answer: await this.#overdue(newest, message, connected, limitMs) };
        const { open, result } = ended;
        const succeeded = !(result instanceof NetworkError) && result.status === 200;
        if (succeeded) this.#supersede(open);
        this.#close([open]);
        // The failure of an older attempt is no news.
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

  /** Ignores the answers to what is open. The hedge can be used again. */
  outdate(): void {
    for (const open of this.#open) open.outdated = true;
  }

  /** After a success, older answers would add nothing. */
  #supersede(succeeded: Open): void {
    this.#close(this.#open.filter((open) => open.outdated));
    for (const open of this.#open.slice(0, this.#open.indexOf(succeeded))) open.outdated = true;
  }

  /**
   * An attempt that has no connection yet is closed, so that it is sure not to be applied.
   * A late renewal does no harm, so its handshake may go on.
   */
  async #overdue(open: Open, { purpose }: Message, connected: boolean, limitMs: number): Promise<Answer> {
    const late = `no answer within ${Math.round(limitMs)} ms`;
    if (connected || purpose === "renewal") {
      if (!connected) open.scope.timeout(LINGER_MS - limitMs);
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
