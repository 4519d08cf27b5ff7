package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.LeaseRequest;
import fencepost.client.OutcomeUnknownException;
import fencepost.client.RefusedException;
import fencepost.client.UnavailableException;
import fencepost.client.Work;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;

/** Runs work under a lease, and waits for the lease again after a loss or a temporary error. */
final class Campaign {
    /** The longest pause between terms. The next one may fail at once, too. */
    private static final long MAX_PAUSE_MS = 1000;

    private Campaign() { }

    /** A stop during the pause ends the next acquire, before that has sent anything. */
    static <T, E extends Throwable> T run(Cluster cluster, String name, LeaseRequest request, Work<T, E> work) throws E {
        ClosedSockets closedSockets = new ClosedSockets();
        while (true) {
            AtomicBoolean replaced = new AtomicBoolean();
            try {
                return request.waitForever().call(lease -> {
                    try {
                        return work.call(lease);
                    } finally {
                        replaced.set(endIfReplaced(cluster, lease));
                    }
                });
            } catch (Throwable error) {
                // The client reports a loss by interrupting the work, and on a virtual thread that also closes the
                // work's socket. explain returns true if the error is a connection error that such an interrupt may
                // have caused.
                boolean closedByLoss = closedSockets.explain(error, Time.now());
                // Stop if the thread is interrupted or the client is closed. Otherwise, start over if the loss has
                // caused the error, or the error is temporary.
                if (Threads.interrupted() || cluster.closed() || !(closedByLoss || shouldRetry(cluster, error, replaced.get()))) {
                    throw error;
                }
                cluster.log().warn("the candidate for " + name + " tries again: " + Log.describe(error));
            }
            Threads.sleep(ThreadLocalRandom.current().nextLong(MAX_PAUSE_MS / 2, MAX_PAUSE_MS));
        }
    }

    /** Ends the lease if a new cluster has answered. Its token may be another holder's there, so it must not be released. */
    private static boolean endIfReplaced(Cluster cluster, Lease lease) {
        Keeper keeper = ((HeldLease) lease).keeper();
        boolean replaced = keeper.grant().isFromOtherCluster(cluster.answeredBy());
        if (replaced) {
            keeper.endedByCluster("ended", new FencepostException("the cluster was replaced by a new one"));
        }
        return replaced;
    }

    private static boolean shouldRetry(Cluster cluster, Throwable error, boolean replaced) {
        if (error instanceof RefusedException refused) {
            String code = refused.code().orElse("");
            return replaced || code.equals("token_not_issued") || code.equals("too_many_requests") || cluster.awaitsRoute(refused);
        }
        return error instanceof LeaseLostException || error instanceof OutcomeUnknownException || error instanceof UnavailableException;
    }
}
