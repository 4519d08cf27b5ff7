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
import java.util.concurrent.atomic.AtomicReference;

/**
 * Implements {@link LeaseRequest#lead}: it waits for the lease and runs the work, and starts over after a loss or a
 * temporary error. One such round is called a <em>term</em> here, as in a term of office.
 */
final class Campaign {
    /** The longest pause between terms. Without a pause, terms that fail immediately would make a busy loop. */
    private static final long MAX_PAUSE_MS = 1000;

    /**
     * The state of a term when its work ended.
     *
     * @param lost whether the lease was lost by then. A loss that only the release discovers does not count.
     * @param replaced whether the cluster was replaced by a new one during the term
     */
    private record WorkEnd(Lease lease, boolean lost, boolean replaced) {
        static WorkEnd of(Cluster cluster, Lease lease) {
            boolean replaced = endIfReplaced(cluster, lease);
            return new WorkEnd(lease, ((HeldLease) lease).keeper().isLost(), replaced);
        }

        /**
         * Returns whether the error stands for the loss of this term's lease. The JDBC module wraps a loss in an
         * SQLException, which Spring wraps again. And drivers report an interrupted or terminated session with too many
         * SQLSTATEs to list, so after a loss, every SQLException counts.
         */
        boolean isLoss(Throwable error) {
            return Interrupter.causes(error).anyMatch(cause -> isOwnLoss(cause) || lost && SqlExceptions.isSqlException(cause));
        }

        private boolean isOwnLoss(Throwable error) {
            return error instanceof LeaseLostException loss && lease.name().equals(loss.leaseName()) && loss.token() == lease.token();
        }
    }

    private Campaign() { }

    /**
     * Runs terms until one succeeds or fails for good. If the thread is interrupted or the client is closed during the
     * pause between terms, the next acquire throws before it sends anything.
     */
    static <T, E extends Throwable> T run(Cluster cluster, String name, LeaseRequest request, Work<T, E> work) throws E {
        ClosedSockets closedSockets = new ClosedSockets();
        while (true) {
            // It stays null if the term fails before its work begins.
            AtomicReference<WorkEnd> workEnd = new AtomicReference<>();
            try {
                return request.waitForever().call(lease -> {
                    try {
                        return work.call(lease);
                    } finally {
                        workEnd.set(WorkEnd.of(cluster, lease));
                    }
                });
            } catch (Throwable error) {
                // The client reports a loss by interrupting the work, and on a virtual thread that also closes the
                // work's socket. explain returns true if the error is a connection error that such an interrupt may
                // have caused.
                boolean closedByLoss = closedSockets.explain(error, Time.now());
                WorkEnd end = workEnd.get();
                boolean temporary = closedByLoss || shouldRetry(cluster, error, end != null && end.replaced());
                boolean loss = end != null && end.isLoss(error);
                if (Threads.interrupted() || cluster.closed() || !(temporary || loss)) {
                    throw error;
                }
                // An SQL error that counts as the loss may also be a bug in the work, so log its stack trace.
                cluster.log().warn("the candidate for " + name + " tries again: " + Log.describe(error), temporary ? null : error);
            }
            Threads.sleep(ThreadLocalRandom.current().nextLong(MAX_PAUSE_MS / 2, MAX_PAUSE_MS));
        }
    }

    /**
     * Marks the lease as lost, and returns true, if the latest answer came from another cluster than the one that
     * granted the lease. The new cluster may have issued the same token to another holder, so the lease must not be
     * released there.
     */
    private static boolean endIfReplaced(Cluster cluster, Lease lease) {
        // The keeper tracks whether the lease is still held. answeredBy() is the cluster ID in the client's latest
        // answer.
        Keeper keeper = ((HeldLease) lease).keeper();
        boolean replaced = keeper.grant().isFromOtherCluster(cluster.answeredBy());
        if (replaced) {
            keeper.endedByCluster("ended", new FencepostException("the cluster was replaced by a new one"));
        }
        return replaced;
    }

    /**
     * Returns whether the error is temporary, so that a new term should begin.
     *
     * @param replaced whether the cluster was replaced by a new one during the term
     */
    private static boolean shouldRetry(Cluster cluster, Throwable error, boolean replaced) {
        if (error instanceof RefusedException refused) {
            String code = refused.code().orElse("");
            // A new cluster explains any refusal, and token_not_issued is itself a sign of a new cluster.
            // too_many_requests is a rate limit. awaitsRoute is true for a proxy's 404, if the client has reached the
            // cluster before.
            return replaced || code.equals("token_not_issued") || code.equals("too_many_requests") || cluster.awaitsRoute(refused);
        }
        return error instanceof LeaseLostException || error instanceof OutcomeUnknownException || error instanceof UnavailableException;
    }
}
