// Tracks the leases under which the running code works, so that the client can warn a task that waits for a lease which
// it holds itself (C22).

import { AsyncLocalStorage } from "node:async_hooks";
import type { Keeper } from "./keeper.js";
import type { KeeperRef } from "./keeperref.js";

const enclosing = new AsyncLocalStorage<KeeperRef[]>();

/** Returns the leases whose work the running code is part of, and that have not ended. */
function held(): KeeperRef[] {
  return enclosing.getStore()?.filter((ref) => ref.keeper) ?? [];
}

/** Runs the work of a lease, in an async context that records the lease. */
export function inside<T>(keeper: Keeper, work: () => T): T {
  return enclosing.run([...held(), keeper.ref], work);
}

/**
 * Returns the tokens with which the running code already holds the named lease: because it is part of the lease's work,
 * or because `fencepost lock` has started this process.
 */
export function enclosingTokens(name: string): number[] {
  const tokens = held()
    .filter((ref) => ref.name === name)
    .map((ref) => ref.token);
  const { FENCEPOST_LEASE, FENCEPOST_TOKEN } = process.env;
  // Accept only digits. Anything else may be a secret, such as an auth token, and must not appear in a warning.
  const inherited = FENCEPOST_LEASE === name && /^\d{1,15}$/.test(FENCEPOST_TOKEN ?? "");
  return inherited ? [...tokens, Number(FENCEPOST_TOKEN)] : tokens;
}
