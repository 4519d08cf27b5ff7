import { describe, type LeaseLostError } from "./errors.js";
import type { Lease } from "./lease.js";
import type { Log } from "./log.js";

/**
 * Functions that are told what happens to leases, for logs and metrics. A lease gets `acquired`, and then exactly one of
 * `lost` and `released`. If a hook returns a promise, only the later hooks of that lease wait for it. An error is logged.
 */
export interface Hooks {
  /** The lease is held, so the call has to queue. */
  waiting?: ((name: string) => unknown) | undefined;
  acquired?: ((lease: Lease, waitedMs: number) => unknown) | undefined;
  /** The renewal is retried until the lease ends. This is left out while 16 earlier hooks of the lease are pending. */
  renewalFailed?: ((lease: Lease, error: Error) => unknown) | undefined;
  lost?: ((lease: Lease, error: LeaseLostError) => unknown) | undefined;
  released?: ((lease: Lease) => unknown) | undefined;
}

type Arguments<Name extends keyof Hooks> = Parameters<NonNullable<Hooks[Name]>>;

const MAX_PENDING = 16;

/** Calls the hooks of one lease, in order. */
export class HookQueue {
  readonly #hooks: Hooks[];
  readonly #log: Log;
  /** The first one is running. */
  readonly #pending: { name: keyof Hooks; call: () => unknown }[] = [];

  constructor(hooks: (Hooks | undefined)[], log: Log) {
    this.#hooks = hooks.filter((set): set is Hooks => !!set);
    this.#log = log;
  }

  has(name: keyof Hooks): boolean {
    return this.#hooks.some((set) => set[name]);
  }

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
