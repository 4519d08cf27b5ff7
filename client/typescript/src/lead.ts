// Implements Client.lead: a process competes for a lease as a candidate, and runs its work whenever it holds the lease.

import type { LeaseOptions } from "./acquire.js";
import type { Cluster } from "./cluster.js";
import { describe, FencepostError, isAbortError, LeaseLostError, OutcomeUnknownError, RefusedError, UnavailableError } from "./errors.js";
import { hold, Lease, type Work } from "./lease.js";
import type { Renewer } from "./renewer.js";
import { sleep } from "./time.js";

/** The options of `lead`. There is no `waitMs`, because a candidate always waits without a limit. */
export type LeadOptions = Omit<LeaseOptions, "waitMs">;

/** The longest pause before a candidate tries again. It pauses because the next try may fail immediately, too. */
const MAX_PAUSE_MS = 1000;

/** Runs work under a lease, and waits for the lease again after a loss or a temporary error. */
export async function campaign<T>(renewer: Renewer, name: string, options: LeadOptions, work: Work<T>): Promise<T> {
  const { cluster } = renewer;
  for (;;) {
    // `replaced`: a new cluster has taken the place of the one that granted the lease. `loss`: why the work's signal
    // had aborted when the work ended, if it had.
    let replaced = false;
    let loss: unknown;
    try {
      // `hold` is withLease: it acquires the lease, runs the function, and releases the lease.
      return await hold(renewer, name, { ...options, waitMs: Infinity }, async (lease, signal) => {
        try {
          return await work(lease, signal);
        } finally {
          replaced = endIfReplaced(cluster, lease);
          loss = signal.reason; // read it now, because the release aborts the signal, too
        }
      });
    } catch (error) {
      if (options.signal?.aborted) throw error;
      // If the lease was lost, an AbortError of the work is taken as a result of that loss.
      const errors = membersOf(error).map((member) => (loss && isAbortError(member) ? loss : member));
      const temporary = errors.length > 0 && errors.every((member) => shouldRetry(cluster, member, replaced));
      if (!temporary) throw error;
      cluster.settings.log.warn(`the candidate for ${name} tries again: ${describe(errors[0])}`);
    }
    await sleep(MAX_PAUSE_MS * (0.5 + Math.random() / 2), options.signal); // after an abort, hold throws and sends nothing
  }
}

/**
 * If the latest answer came from a new cluster, ends the lease as lost, and returns true. The lease must not be
 * released then, because the new cluster may have given the same token to another holder.
 */
function endIfReplaced(cluster: Cluster, lease: Lease): boolean {
  const keeper = Lease.keeperOf(lease);
  // cluster.answeredBy is the cluster id in the latest answer.
  const replaced = keeper.isFromOtherCluster(cluster.answeredBy);
  if (replaced) keeper.end("ended", new FencepostError("the cluster was replaced by a new one"));
  return replaced;
}

/**
 * Flattens nested AggregateErrors into a list of their errors. Any other error, or an empty AggregateError, is listed
 * itself.
 */
function membersOf(error: unknown): unknown[] {
  const found = new Set([error]); // a set, because an AggregateError can contain itself
  const members: unknown[] = [];
  for (const next of found) {
    const nested: unknown[] = next instanceof AggregateError && Array.isArray(next.errors) ? next.errors : [];
    if (nested.length === 0) members.push(next);
    for (const member of nested) found.add(member);
  }
  return members;
}

/**
 * Reports whether the candidate should try again after this error. `replaced` means that a new cluster has answered.
 */
function shouldRetry(cluster: Cluster, error: unknown, replaced: boolean): boolean {
  if (error instanceof RefusedError) {
    // "token_not_issued" is a sign of a new cluster, too. `awaitsRoute` recognizes the 404 of a proxy that has reached
    // the cluster before, and is probably being reconfigured.
    return replaced || error.code === "token_not_issued" || error.code === "too_many_requests" || cluster.awaitsRoute(error);
  }
  return error instanceof LeaseLostError || error instanceof OutcomeUnknownError || error instanceof UnavailableError;
}
