import type { LeaseOptions } from "./acquire.js";
import type { Cluster } from "./cluster.js";
import { describe, FencepostError, isAbortError, LeaseLostError, OutcomeUnknownError, RefusedError, UnavailableError } from "./errors.js";
import { hold, Lease, type Work } from "./lease.js";
import type { Renewer } from "./renewer.js";
import { sleep } from "./time.js";

/** A candidate always waits without a limit. */
export type LeadOptions = Omit<LeaseOptions, "waitMs">;

/** The longest pause between terms. The next one may fail at once, too. */
const MAX_PAUSE_MS = 1000;

/** Runs work under a lease, and waits for the lease again after a loss or a temporary error. */
export async function campaign<T>(renewer: Renewer, name: string, options: LeadOptions, work: Work<T>): Promise<T> {
  const { cluster } = renewer;
  for (;;) {
    let replaced = false;
    let loss: unknown;
    try {
      return await hold(renewer, name, { ...options, waitMs: Infinity }, async (lease, signal) => {
        try {
          return await work(lease, signal);
        } finally {
          replaced = endIfReplaced(cluster, lease);
          loss = signal.reason; // now, because the release aborts the signal, too
        }
      });
    } catch (error) {
      if (options.signal?.aborted) throw error;
      const errors = membersOf(error).map((member) => (loss && isAbortError(member) ? loss : member));
      const temporary = errors.length > 0 && errors.every((member) => shouldRetry(cluster, member, replaced));
      if (!temporary) throw error;
      cluster.settings.log.warn(`the candidate for ${name} tries again: ${describe(errors[0])}`);
    }
    await sleep(MAX_PAUSE_MS * (0.5 + Math.random() / 2), options.signal); // after an abort, hold throws and sends nothing
  }
}

/** Ends the lease if a new cluster has answered. Its token may be another holder's there, so it must not be released. */
function endIfReplaced(cluster: Cluster, lease: Lease): boolean {
  const keeper = Lease.keeperOf(lease);
  const replaced = keeper.isFromOtherCluster(cluster.answeredBy);
  if (replaced) keeper.end("ended", new FencepostError("the cluster was replaced by a new one"));
  return replaced;
}

/** The errors in an AggregateError and its nested ones. Any other error, and an empty group, stands for itself. */
function membersOf(error: unknown): unknown[] {
  const found = new Set([error]); // a group can contain itself
  const members: unknown[] = [];
  for (const next of found) {
    const nested: unknown[] = next instanceof AggregateError && Array.isArray(next.errors) ? next.errors : [];
    if (nested.length === 0) members.push(next);
    for (const member of nested) found.add(member);
  }
  return members;
}

function shouldRetry(cluster: Cluster, error: unknown, replaced: boolean): boolean {
  if (error instanceof RefusedError) {
    return replaced || error.code === "token_not_issued" || error.code === "too_many_requests" || cluster.awaitsRoute(error);
  }
  return error instanceof LeaseLostError || error instanceof OutcomeUnknownError || error instanceof UnavailableError;
}
