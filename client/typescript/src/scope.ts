import { setMaxListeners } from "node:events";
import { timeout } from "./time.js";

// All scopes under a signal share one listener, since Node warns of a leak from the eleventh.
const children = new WeakMap<AbortSignal, Set<Scope>>();

function childrenOf(parent: AbortSignal): Set<Scope> {
  const known = children.get(parent);
  if (known) return known;
  const scopes = new Set<Scope>();
  children.set(parent, scopes);
  parent.addEventListener("abort", () => scopes.forEach((scope) => scope.abort(parent.reason)), { once: true });
  return scopes;
}

/**
 * An AbortController that also aborts with its parents, or at a timeout. Its owner has to abort it in the end.
 * It stands in for AbortSignal.any, which in Node 20 leaks memory and loses timeouts to the garbage collector.
 */
export class Scope {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #parents: AbortSignal[];
  #timer: AbortController | undefined;

  constructor(...parents: (AbortSignal | undefined)[]) {
    setMaxListeners(0, this.signal);
    this.#parents = parents.filter((parent) => parent !== undefined);
    for (const parent of this.#parents) childrenOf(parent).add(this);
    const aborted = this.#parents.find((parent) => parent.aborted);
    if (aborted) this.abort(aborted.reason);
  }

  /** Replaces the timeout. Infinity is none. */
  timeout(ms: number): this {
    this.#timer?.abort("replaced");
    if (ms === Infinity || this.signal.aborted) return this;
    this.#timer = new AbortController();
    const { signal } = this.#timer;
    void timeout(ms, signal).then(() => {
      if (!signal.aborted) this.abort(new Error(`no answer within ${Math.round(ms)} ms`));
    });
    return this;
  }

  abort(reason: unknown = "ended"): void {
    this.#timer?.abort("ended");
    for (const parent of this.#parents) children.get(parent)?.delete(this);
    this.#controller.abort(reason);
  }
}
