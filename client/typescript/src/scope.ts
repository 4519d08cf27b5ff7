import { type Cancel, type Signal, startTimeout } from "./time.js";

// The one Scope that mirrors each of the user's signals. Other scopes listen to that Scope and not to the signal,
// because Node warns of a leak when a signal has more than ten listeners.
const followers = new WeakMap<Signal, Scope>();

/** Returns a Scope that aborts when the signal does. */
function scopeOf(signal: Signal): Scope {
  if (signal instanceof Scope) return signal;
  const known = followers.get(signal);
  if (known) return known;
  const scope = new Scope();
  followers.set(signal, scope);
  signal.addEventListener("abort", () => scope.abort(signal.reason), { once: true });
  return scope;
}

/**
 * A cheap replacement for an AbortController and its signal. It aborts when `abort` is called, when one of its parent
 * signals aborts, or after its timeout. The owner must always abort it in the end, which detaches it from its parents.
 *
 * Acquiring and releasing a lease needs over a dozen scopes. As many AbortControllers would cost more than the
 * requests.
 */
export class Scope implements Signal {
  /** The scope itself, so that code can use it like an AbortController. */
  readonly signal: Signal = this;
  readonly #parents: Scope[] = [];
  /** The child scopes to abort, and the functions to call, when this scope aborts. */
  #listeners: Set<Scope | (() => void)> | undefined;
  #aborted = false;
  #reason: unknown;
  #cancelTimeout: Cancel | undefined;

  constructor(...parents: (Signal | undefined)[]) {
    for (const parent of parents) {
      if (this.#aborted || parent === undefined) continue;
      if (parent.aborted) this.abort(parent.reason);
      else this.#follow(scopeOf(parent));
    }
  }

  get aborted(): boolean {
    return this.#aborted;
  }

  get reason(): unknown {
    return this.#reason;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  addEventListener(_: "abort", listener: Scope | (() => void)): void {
    if (this.#aborted) return;
    this.#listeners ??= new Set();
    this.#listeners.add(listener);
  }

  removeEventListener(_: "abort", listener: Scope | (() => void)): void {
    this.#listeners?.delete(listener);
  }

  /** Aborts the scope after `ms`, in place of any earlier timeout. Infinity only cancels the earlier timeout. */
  timeout(ms: number): this {
    this.#cancelTimeout?.();
    if (ms === Infinity || this.#aborted) return this;
    this.#cancelTimeout = startTimeout(ms, () => this.abort(new Error(`no answer within ${Math.round(ms)} ms`)));
    return this;
  }

  abort(reason: unknown = "ended"): void {
    if (this.#aborted) return;
    this.#aborted = true;
    this.#reason = reason;
    this.#cancelTimeout?.();
    for (const parent of this.#parents) parent.removeEventListener("abort", this);
    for (const listener of this.#listeners ?? []) {
      if (listener instanceof Scope) listener.abort(reason);
      else listener();
    }
    this.#listeners = undefined;
  }

  #follow(parent: Scope): void {
    this.#parents.push(parent);
    parent.addEventListener("abort", this);
  }
}
