import { describe, type LeaseLostError } from "./errors.js";
import type { Lease } from "./lease.js";
import type { Log } from "./log.js";

/**
 * Callbacks for the events of leases, for logs and metrics. For each lease, `acquired` is called, and later exactly one
 * of `lost` and `released`. If a hook returns a promise, only the later hooks of that lease wait for it. If a hook
 * throws, the error is logged.
 */
export interface Hooks {
  /** Called when the lease is held already, so the call has to wait for it. */
  waiting?: ((name: string) => unknown) | undefined;
  acquired?: ((lease: Lease, waitedMs: number) => unknown) | undefined;
  /**
   * Called when a renewal has failed. The client retries until the lease ends. The hook is skipped while 16 earlier
   * calls of the lease's hooks are pending.
   */
  renewalFailed?: ((lease: Lease, error: Error) => unknown) | undefined;
  lost?: ((lease: Lease, error: LeaseLostError) => unknown) | undefined;
  released?: ((lease: Lease) => unknown) | undefined;
}

type Arguments<Name extends keyof Hooks> = Parameters<NonNullable<Hooks[Name]>>;

/** While this many calls of a lease's hooks are pending, `renewalFailed` is skipped. */
const MAX_PENDING = 16;

/** Calls the hooks of one lease, in order. */
export class HookQueue {
  readonly #hooks: Hooks[];
  readonly #log: Log;
  /** The calls of hooks that have not finished, in order. The first one is running. */
  readonly #pending: { name: keyof Hooks; call: () => unknown }[] = [];

  /** `hooks` has the sets of hooks to call, in order: the client's, and the lease's own. */
  constructor(hooks: (Hooks | undefined)[], log: Log) {
    this.#hooks = hooks.filter((set): set is Hooks => !!set);
    this.#log = log;
  }

  /** Reports whether the program has set a hook with this name. */
  has(name: keyof Hooks): boolean {
    return this.#hooks.some((set) => set[name]);
  }

  /** Queues a call of each hook with this name. It doesn't wait for promises that the hooks return. */
  call<Name extends keyof Hooks>(name: Name, ...args: Arguments<Name>): void {
    if (name === "renewalFailed" && this.#pending.length >= MAX_PENDING) return;
    const idle = this.#pending.length === 0;
    for (const set of this.#hooks) {
      const hook = set[name];
      if (hook) this.#pending.push({ name, call: (): unknown => Reflect.apply(hook, set, args) });
    }
    if (idle) void this.#run();
  }

  async #run(): Promise<void> {
    for (let next = this.#pending[0]; next; next = this.#pending[0]) {
      try {
        const result = next.call() as Partial<PromiseLike<unknown>> | null | undefined;
        if (typeof result?.then === "function") await (result as PromiseLike<unknown>);
      } catch (error) {
        this.#log.warn(`the hook ${next.name} failed: ${describe(error)}`);
      }
      this.#pending.shift();
    }
  }
}
