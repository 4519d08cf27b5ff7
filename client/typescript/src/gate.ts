import type { Signal } from "./time.js";

/** A first-come, first-served semaphore: it admits up to `size` users at a time. */
export class Gate {
  readonly #size: number;
  /** For each waiting user, oldest first, the function that admits it. */
  readonly #queue = new Set<() => void>();
  #inside = 0;

  constructor(size: number) {
    this.#size = size;
  }

  /** How many users are admitted or waiting. */
  get users(): number {
    return this.#inside + this.#queue.size;
  }

  get full(): boolean {
    return this.#inside >= this.#size;
  }

  /**
   * Resolves when the caller is admitted, or the signal aborts. To leave the gate or its queue, the caller aborts the
   * signal.
   */
  enter(signal: Signal): Promise<void> {
    return new Promise((resolve) => {
      if (signal.aborted) return resolve();
      const admit = () => {
        this.#queue.delete(admit);
        this.#inside++;
        resolve();
      };
      const leave = () => {
        // A user that is still waiting only leaves the queue. An admitted one passes its slot to the next.
        if (this.#queue.delete(admit)) return resolve();
        this.#inside--;
        const [next] = this.#queue;
        next?.();
      };
      signal.addEventListener("abort", leave, { once: true });
      if (this.full) this.#queue.add(admit);
      else admit();
    });
  }
}
