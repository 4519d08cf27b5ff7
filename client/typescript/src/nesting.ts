// Tells a call that waits for a lease inside that lease's own work from an unrelated one.
import { AsyncLocalStorage } from "node:async_hooks";
import type { Keeper } from "./keeper.js";
import type { KeeperRef } from "./keeperref.js";

const enclosing = new AsyncLocalStorage<KeeperRef[]>();

function held(): KeeperRef[] {
  return enclosing.getStore()?.filter((ref) => ref.keeper) ?? [];
}

/** Runs the work of a lease. */
export function inside<T>(keeper: Keeper, work: () => T): T {
  return enclosing.run([...held(), keeper.ref], work);
}

/** The tokens under which the caller holds this lease: in its work, or as the command of `fencepost lock`. */
export function enclosingTokens(name: string): number[] {
  const tokens = held()
    .filter((ref) => ref.name === name)
    .map((ref) => ref.token);
  const { FENCEPOST_LEASE, FENCEPOST_TOKEN } = process.env;
  // Anything but a fencing token may be a secret, which must not reach a warning.
  const inherited = FENCEPOST_LEASE === name && /^\d{1,15}$/.test(FENCEPOST_TOKEN ?? "");
  return inherited ? [...tokens, Number(FENCEPOST_TOKEN)] : tokens;
}
