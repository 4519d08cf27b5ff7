import type { LeaseOptions } from "./acquire.js";
import type { Cluster } from "./cluster.js";
import { describe, FencepostError, LeaseLostError, OutcomeUnknownError, RefusedError, UnavailableError } from "./errors.js";
import { hold, Lease, type Work } from "./lease.js";
import type { Renewer } from "./renewer.js";
import { sleep } from "./time.js";

/** A candidate always waits without a limit. */
export type LeadOptions = Omit<LeaseOptions, "waitMs">;

/** The longest pause between terms. The next one may fail at once, too. */
const MAX_PAUSE_MS = 1000;

/** Runs work under a lease, and waits for the lease again after a loss or an error that may pass. */
export async function campaign<T>(renewer: Renewer, name: string, options: LeadOptions, work: Work<T>): Promise<T> {
  const { cluster } = renewer;
  for (;;) {
    let replaced = false;
    try {
      return await hold(renewer, name, { ...options, waitMs: Infinity }, async (lease, signal) => {
        try {
          return await work(lease, signal);
        } finally {
          replaced = endIfReplaced(cluster, lease);
        }
      });
    } catch (error) {
      if (options.signal?.aborted || !mayPass(cluster, error, replaced)) throw error;
      cluster.settings.log.warn(`the candidate for ${name} tries again: ${describe(error)}`);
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

function mayPass(cluster: Cluster, error: unknown, replaced: boolean): boolean {
  if (error instanceof RefusedError) {
    return replaced || error.code === "token_not_issued" || error.code === "too_many_requests" || cluster.awaitsRoute(error);
  }
  return error instanceof LeaseLostError || error instanceof OutcomeUnknownError || error instanceof UnavailableError;
}
