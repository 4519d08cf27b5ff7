import { type LeaseLostError, lossOf } from "./errors.js";
import type { Keeper } from "./keeper.js";
import { causes } from "./refusal.js";

/**
 * A reference to a Keeper that is safe to store in an AsyncLocalStorage. When the lease ends, it drops the keeper, and
 * remembers only why the lease ended.
 *
 * Storing the keeper itself would leak memory. A keeper refers to its work's closures, those refer to promises, and
 * each promise refers to the async context in which it was created. So a job that starts its own next run would keep
 * all its earlier runs in memory.
 */
export class KeeperRef {
  readonly name: string;
  readonly token: number;
  #keeper: Keeper | undefined;
  #end: { reason: string; cause: unknown } | undefined;

  constructor(keeper: Keeper) {
    this.name = keeper.granted.name;
    this.token = keeper.granted.token;
    this.#keeper = keeper;
  }

  /** The keeper, or undefined once the lease has ended. */
  get keeper(): Keeper | undefined {
    return this.#keeper?.ended ? undefined : this.#keeper;
  }

  /**
   * Ends the lease as lost, for this reason. It bypasses the getter `keeper`, which would first end an overdue lease
   * with the reason "deadline".
   */
  end(reason: string, cause: unknown): void {
    this.#keeper?.end(reason, cause);
  }

  /** Returns a new error that says why the lease has ended, or undefined while it is held. */
  loss(): LeaseLostError | undefined {
    const end = this.#keeper?.ended ?? this.#end;
    return end && lossOf(this.name, this.token, end.reason, end.cause);
  }

  /** Drops the keeper, and records why the lease has ended. The keeper calls this when it ends. */
  clear({ reason, cause }: { reason: string; cause?: unknown }): void {
    this.#end = { reason, cause };
    this.#keeper = undefined;
    // The cause is kept, so that work which is still running gets it. But V8 keeps the closures of an error's stack
    // frames in memory until `stack` is first read, so read it now.
    for (const error of causes(cause)) void error.stack;
  }
}
