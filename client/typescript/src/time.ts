// The cluster runs in real time, so the client ignores the fake timers of test runners. They replace the globals and
// the functions of node:timers, perhaps before this module is loaded. In that case, it uses what they leave alone.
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
// Bun's scheduler is a plain object.
const wait: Wait = (Object.getPrototypeOf(scheduler) as { wait?: Wait }).wait?.bind(scheduler) ?? scheduler.wait.bind(scheduler);
const dateIsReal = Function.prototype.toString.call(Date).includes("Date() { [native code]");
const RealDate = dateIsReal ? Date : (runInNewContext("Date") as DateConstructor);

/** Node runs a longer timer at once. */
export const MAX_TIMER_MS = 2 ** 31 - 1;
/** A request on a new TLS connection takes about half as many turns of the event loop. */
const TIMEOUT_STEPS = 8;

/** The monotonic clock, in milliseconds. */
export const now: () => number = performance.now.bind(performance);

/** The wall clock, in milliseconds since 1970. */
export function wallClock(): number {
  return RealDate.now();
}

/**
 * A reading of both clocks. The monotonic one stands still while the machine is suspended,
 * and the wall clock can be set back.
 */
export class Stopwatch {
  readonly #monotonic = now();
  readonly #wall = wallClock();

  /** By the clock that has moved more. */
  get elapsedMs(): number {
    return Math.max(now() - this.#monotonic, wallClock() - this.#wall);
  }
}

/** No fake has this internal field. If a runtime drops it, the client is only slower. */
function probeTimers(): boolean {
  const timer = setTimeout(() => undefined, 1);
  clearTimeout(timer);
  return "_idleTimeout" in Object(timer);
}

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
  wait(delayMs, { signal, ref }).then(fire, fire);
  return () => controller.abort();
}

/**
 * Calls back when a node has had this long to answer. It waits in steps, so that a blocked event loop
 * or a paused process uses up only one step, and is not taken for a silent node.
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

/** Resolves after the time, or when the signal aborts. With `ref: false`, the process may exit meanwhile. */
export function sleep(ms: number, signal: Signal | undefined, { ref = true } = {}): Promise<void> {
  return untilCalledOrAborted(signal, (callback) => startTimer(ms, callback, ref));
}

/** Resolves when startTimeout would call back, or when the signal aborts. */
export function timeout(ms: number, signal: Signal): Promise<void> {
  return untilCalledOrAborted(signal, (callback) => startTimeout(ms, callback));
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
