// The client's clocks, timers and backoff.
//
// The cluster runs in real time, so the client must ignore the fake timers of test runners. Those replace the globals
// and the functions of node:timers, perhaps even before this module is loaded. In that case, the module uses what they
// leave alone: scheduler.wait for timers, and the Date of a new VM context.

import { performance } from "node:perf_hooks";
import * as timers from "node:timers";
import { scheduler } from "node:timers/promises";
import { runInNewContext } from "node:vm";

type Wait = (ms: number, options: { signal: AbortSignal | undefined; ref: boolean }) => Promise<void>;

export type Cancel = () => void;

/** What the client uses of an AbortSignal. */
export interface Signal {
  readonly aborted: boolean;
  readonly reason: unknown;
  throwIfAborted(): void;
  addEventListener(event: "abort", listener: () => void, options?: { once: boolean }): void;
  removeEventListener(event: "abort", listener: () => void): void;
}

const { setTimeout, clearTimeout } = timers;
const timersAreReal = probeTimers();
// Prefer the prototype's method, in case a fake has replaced the scheduler's own. Bun's scheduler is a plain object,
// whose prototype has none.
const wait: Wait = (Object.getPrototypeOf(scheduler) as { wait?: Wait }).wait?.bind(scheduler) ?? scheduler.wait.bind(scheduler);
const dateIsReal = Function.prototype.toString.call(Date).includes("Date() { [native code]");
const RealDate = dateIsReal ? Date : (runInNewContext("Date") as DateConstructor);

/** The longest delay of a timer. Node fires a timer with a longer delay immediately. */
export const MAX_TIMER_MS = 2 ** 31 - 1;
/**
 * startTimeout splits a timeout into this many consecutive timers, so the event loop turns at least that often before
 * it fires. A request on a new TLS connection needs about half as many turns.
 */
const TIMEOUT_STEPS = 8;

/** The monotonic clock, in milliseconds. */
export const now: () => number = performance.now.bind(performance);

/** The wall clock, in milliseconds since 1970. */
export function wallClock(): number {
  return RealDate.now();
}

/**
 * Measures the time since it was created, on both the monotonic clock and the wall clock. Neither is safe alone: the
 * monotonic clock stands still while the machine is suspended, and the wall clock can be set back.
 */
export class Stopwatch {
  readonly #monotonic = now();
  readonly #wall = wallClock();

  /** The elapsed time, by the clock that has advanced more. */
  get elapsedMs(): number {
    return Math.max(now() - this.#monotonic, wallClock() - this.#wall);
  }
}

/**
 * Reports whether setTimeout is the real one, by an internal field that no fake timer has. If a runtime drops that
 * field, startTimer falls back to scheduler.wait, which works but is slower.
 */
function probeTimers(): boolean {
  const timer = setTimeout(() => undefined, 1);
  clearTimeout(timer);
  return "_idleTimeout" in Object(timer);
}

/** Calls the callback after `ms` of real time. If `ref` is false, the timer doesn't keep the process alive. */
export function startTimer(ms: number, callback: () => void, ref = true): Cancel {
  const delayMs = Math.min(Math.max(0, ms), MAX_TIMER_MS);
  if (timersAreReal) {
    const timer = setTimeout(callback, delayMs);
    if (!ref) timer.unref();
    return () => clearTimeout(timer);
  }
  const controller = new AbortController();
  const { signal } = controller;
  const fire = () => {
    if (!signal.aborted) callback();
  };
  // `wait` rejects when it is cancelled, and `fire` then does nothing.
  wait(delayMs, { signal, ref }).then(fire, fire);
  return () => controller.abort();
}

/**
 * Like startTimer, for the time that a node has to answer. It waits in several steps, so a blocked event loop or a
 * paused process uses up only one step, and is not mistaken for an unresponsive node (C21).
 */
export function startTimeout(ms: number, callback: () => void): Cancel {
  let stepsLeft = TIMEOUT_STEPS;
  let cancel: Cancel;
  const step = () => {
    stepsLeft--;
    cancel = startTimer(Math.ceil(ms / TIMEOUT_STEPS), stepsLeft > 0 ? step : callback);
  };
  step();
  return () => cancel();
}

/** Starts a timer with `start`, and resolves when the timer fires or the signal aborts. */
function untilCalledOrAborted(signal: Signal | undefined, start: (callback: () => void) => Cancel): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const end = () => {
      cancel();
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const cancel = start(end);
    signal?.addEventListener("abort", end);
  });
}

/**
 * Resolves after `ms`, or when the signal aborts. It never rejects. With `ref: false`, the process may exit meanwhile.
 */
export function sleep(ms: number, signal: Signal | undefined, { ref = true } = {}): Promise<void> {
  return untilCalledOrAborted(signal, (callback) => startTimer(ms, callback, ref));
}

/** Resolves when startTimeout would call back, or when the signal aborts. */
export function timeout(ms: number, signal: Signal): Promise<void> {
  return untilCalledOrAborted(signal, (callback) => startTimeout(ms, callback));
}

/**
 * Returns the backoff, with jitter, after this many failures in a row. The client ignores Retry-After, because that
 * asks for a second, and a failover takes less.
 */
export function backoffMs(failures: number, maxMs = 500): number {
  // 10 ms, doubled for each failure up to maxMs, and then a random 50 to 100% of that.
  return Math.min(10 * 2 ** failures, maxMs) * (0.5 + Math.random() / 2);
}

/** Validates an option that is a duration, and rounds it up to whole milliseconds. */
export function duration(option: string, ms: number, min: number, max: number): number {
  if (typeof ms !== "number" || !(ms >= min && ms <= max)) {
    throw new RangeError(`${option} must be a number of milliseconds from ${min} to ${max}, not ${ms}`);
  }
  return Math.ceil(ms);
}
