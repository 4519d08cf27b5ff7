import { setTimeout } from "node:timers/promises";

/**
 * A reading of both clocks. The monotonic one stands still while the machine is suspended,
 * and the wall clock can be set back.
 */
export class Stopwatch {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  /** By the clock that has moved more. */
  get elapsedMs(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }
}

/** Resolves after the time, or when the signal aborts. With `ref: false`, the process may exit meanwhile. */
export async function sleep(ms: number, signal: AbortSignal | undefined, { ref = true } = {}): Promise<void> {
  await setTimeout(Math.max(0, ms), undefined, { signal, ref }).catch(() => undefined);
}

/** The pause after so many failures in a row. It ignores Retry-After, since a failover takes less than its one second. */
export function backoffMs(failures: number, maxMs = 500): number {
  return Math.min(10 * 2 ** failures, maxMs) * (0.5 + Math.random() / 2);
}

/** Checks an option, and rounds it up to whole milliseconds. */
export function duration(option: string, ms: number, min: number, max: number): number {
  if (typeof ms !== "number" || !(ms >= min && ms <= max)) {
    throw new RangeError(`${option} must be a number of milliseconds from ${min} to ${max}, not ${ms}`);
  }
  return Math.ceil(ms);
}
