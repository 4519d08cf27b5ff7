import { type LeaseLostError, lossOf } from "./errors.js";
import type { Keeper } from "./keeper.js";
import { causes } from "./refusal.js";

/**
 * What an async context may keep of a lease. It lets go of the keeper when the lease ends, and remembers only why.
 *
 * A keeper refers to its work's closures, those to promises, and a promise to the context in which it was made.
 * So with keepers in the context, a job that starts its own next run would keep all earlier runs.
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

  /** It is undefined once the lease has ended. */
  get keeper(): Keeper | undefined {
    return this.#keeper?.ended ? undefined : this.#keeper;
  }

  /** Ends the lease for this reason, also if its deadline has passed unnoticed. */
  end(reason: string, cause: unknown): void {
    this.#keeper?.end(reason, cause);
  }

  /** Makes a new error that says why the lease has ended, if it has. */
  loss(): LeaseLostError | undefined {
    const end = this.#keeper?.ended ?? this.#end;
    return end && lossOf(this.name, this.token, end.reason, end.cause);
  }

  /** The keeper calls it when the lease has ended. */
  clear({ reason, cause }: { reason: string; cause?: unknown }): void {
    this.#end = { reason, cause };
    this.#keeper = undefined;
    // Late work gets the cause itself. Until an error's stack is read, V8 keeps the closures in it.
    for (const error of causes(cause)) void error.stack;
  }
}
