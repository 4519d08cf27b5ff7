package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.LeaseHeldException;
import fencepost.client.LeaseLostException;
import fencepost.client.OutcomeUnknownException;
import fencepost.client.internal.cluster.Call;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Refusal;
import fencepost.client.internal.cluster.Reply;
import fencepost.client.internal.http.Descriptors;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Semaphore;

/**
 * Acquires one lease, which includes waiting for it. If the waiter loses its place in the queue, or its grant arrives
 * too late to be used, it queues again for the rest of its wait (rule C9 in docs/reference/clients.md).
 *
 * <p>A request that waits in the cluster's queue keeps a connection open, so the process limits their number. A
 * <em>seat</em> is the permit for one such request. A call without a seat polls instead, with acquires that don't wait.
 */
final class Acquisition {
    /**
     * A quarter of the process's limit on file descriptors. A waiter has two connections while it replaces its request
     * with a new one, so all waiters together use at most half of the descriptors (C20).
     */
    private static final int SEAT_COUNT = Math.max(1, Descriptors.LIMIT / 4);
    private static final Semaphore SEATS = new Semaphore(SEAT_COUNT, true);
    /**
     * Once this many seats are taken, a call first tries without waiting, so that it needs a seat only if the lease is
     * held.
     */
    private static final int CROWD = Math.min(32, SEAT_COUNT);
    /**
     * A call without a seat polls once a second. If there are many such calls, they slow down, so that all of them
     * together send one poll per POLL_SPACING_MS.
     */
    private static final long POLL_MS = 1000;
    private static final long POLL_SPACING_MS = 20;
    /** The longest backoff before the call asks again. */
    private static final long MAX_PAUSE_MS = 500;

    private final Cluster cluster;
    private final String name;
    private final Options options;
    private final HookQueue hooks;
    private final String path;
    private final long waitMs;
    private final Stopwatch began = Stopwatch.start();
    private final AcquireSender sender;

    Acquisition(Cluster cluster, String name, Options options, HookQueue hooks) {
        this.cluster = cluster;
        this.name = name;
        this.options = options;
        this.hooks = hooks;
        this.path = "/v1/leases/" + Names.path(name);
        // options.waitMs is negative if the program has set no wait.
        this.waitMs = Math.max(0, options.waitMs);
        this.sender = new AcquireSender(cluster.credentials(), this::leftMs, this::document);
    }

    /** Returns how much of the wait is left. */
    private long leftMs() {
        return Math.max(0, waitMs - began.elapsedMs());
    }

    /** Returns the JSON body of the acquire. {@link AcquireSender} adds wait_ms. */
    private Map<String, Object> document() {
        return Json.object(
                "holder", options.holder == null ? DefaultHolder.NAME : options.holder,
                // The program can set a separate TTL for the acquisition. Otherwise it has the TTL of the renewals.
                "ttl_ms", options.initialTtlMs == Options.UNSET ? options.ttlMs : options.initialTtlMs,
                "grace_ms", options.graceMs,
                "slots", options.slots,
                "take", options.take,
                "metadata", options.metadata);
    }

    /** Returns the grant. It throws a LeaseHeldException if others still hold the lease at the end of the wait. */
    Grant run() {
        try {
            Grant grant = askAtOnce();
            return grant != null ? grant : await();
        } catch (Refusal refusal) {
            throw refusal.is("lease_held") ? new LeaseHeldException(refusal.getMessage(), name) : refusal;
        }
    }

    /**
     * Tries to acquire the lease without waiting. Returns null if the caller should go on to wait.
     *
     * <p>A call that may wait usually skips this step. But a waiting request does not report that it was queued, so
     * only this step shows that the lease is held. That is needed in three cases: the program has hooks, whose method
     * {@code waiting} must be called; this thread already holds the lease, and may need a warning; or seats are scarce.
     */
    private Grant askAtOnce() {
        // ownTokens are the fencing tokens with which this thread already holds the lease.
        List<Long> ownTokens = waitMs == 0 ? List.of() : Scope.tokensOf(name);
        boolean crowded = SEAT_COUNT - SEATS.availablePermits() >= CROWD;
        if (waitMs > 0 && options.hooks.isEmpty() && ownTokens.isEmpty() && !crowded) {
            return null;
        }
        try {
            return ask(Purpose.CALL);
        } catch (Refusal refusal) {
            if (!wouldQueue(refusal) || leftMs() == 0) {
                throw refusal;
            }
            warnIfOwn(refusal, ownTokens);
            hooks.waiting(name);
            return null;
        }
    }

    /** Waits for the lease: in the cluster's queue once it has a seat, and by polling until then. */
    private Grant await() {
        boolean seated = false;
        // Between enter and leave, the client keeps spare connections to other nodes, ready for a failover.
        cluster.warmer().enter();
        try {
            // places counts the acquires of this loop. Each one that is queued gets a new place in the queue.
            for (int places = 1;; places++) {
                // Without a seat, wait for one until the next poll is due, but not beyond the end of the program's
                // wait. The interval between polls is POLL_MS, or longer if many calls are waiting for a seat.
                seated = seated || Threads.acquire(SEATS, Math.min(leftMs(), Math.max(POLL_MS, SEATS.getQueueLength() * POLL_SPACING_MS)));
                Grant grant = askAgain(seated);
                if (grant != null) {
                    return grant;
                }
                Threads.sleep(Time.backoffMs(places, MAX_PAUSE_MS));
            }
        } finally {
            cluster.warmer().leave();
            if (seated) {
                SEATS.release();
            }
        }
    }

    /** Sends one acquire, which waits in the queue if the call has a seat. Returns null if the caller should ask again. */
    private Grant askAgain(boolean seated) {
        try {
            return ask(seated ? Purpose.WAIT : Purpose.CALL);
        } catch (Refusal refusal) {
            // early: the refusal may have come before the end of the program's wait. That is so for a poll, which does
            // not wait at all. It is also possible if the wait is longer than MAX_WAIT_MS, the most that one request
            // can ask for: that request times out if an outage keeps the client from replacing it.
            boolean early = !seated || waitMs > AcquireSender.MAX_WAIT_MS;
            // Ask again only if the lease is merely taken, the refusal may be early, and some of the wait is left.
            if (!wouldQueue(refusal) || !early || leftMs() == 0) {
                throw refusal;
            }
            return null;
        }
    }

    /** Returns whether the refusal only means that the lease is taken, so that a request with a wait would be queued. */
    private static boolean wouldQueue(Refusal refusal) {
        // slots_differ: the lease is held with a different number of slots than this request asks for.
        return refusal.is("lease_held") || refusal.is("slots_differ");
    }

    /**
     * Runs one acquire call, with a new idempotency key. It returns null if the place in the queue or the grant was
     * lost, and some of the wait is left to ask again.
     */
    private Grant ask(Purpose purpose) {
        String key = Cluster.newKey();
        String what = "acquire " + name;
        // The last argument is a field that a node's grant has, which tells it apart from a proxy's 200.
        Call call = cluster.change(what, Request.post(path + "/acquire", document()).purpose(purpose), key, "expires_in_ms");
        if (waitMs > 0) {
            call.logOutage();
        }
        Reply reply;
        try {
            // awaitRoute makes the call retry after a proxy's 404. Only an endless wait does so. Any wait longer than
            // half of Time.FOREVER counts as endless.
            reply = call.patience(leftMs() + cluster.patienceMs()).awaitRoute(waitMs > Time.FOREVER / 2).sender(sender).run();
        } catch (OutcomeUnknownException unknown) {
            cancel(key);
            // If an interrupt or the closing of the client has stopped the call, report that instead of the unknown
            // outcome.
            throw Objects.requireNonNullElse(cluster.stopReason(what), unknown);
        } catch (Refusal refusal) {
            // cancelled: the waiter has lost its place in the queue. lease_lost: it was granted the lease, which has
            // ended since.
            if ((refusal.is("cancelled") || refusal.is("lease_lost")) && leftMs() > 0) {
                return null;
            }
            throw refusal;
        }
        Document granted = reply.document();
        return accept(new Grant(name, granted.number("token"), granted, options.ttlMs, reply.sent(), reply.clusterId()), key);
    }

    /**
     * Returns the grant if it can be used. If the thread was interrupted or the client closed, it cancels the acquire
     * and throws. If the grant's deadline has already passed, it releases the lease, and then returns null so that the
     * call queues again, or throws if the wait is over.
     */
    private Grant accept(Grant grant, String key) {
        RuntimeException stopped = cluster.stopReason("acquire " + name);
        if (stopped != null) {
            cancel(key);
            throw stopped;
        }
        // term().leftMs() is the time until the client must count the lease as lost.
        if (grant.term().leftMs() > 0) {
            return grant;
        }
        grant.releaseIfPossible(cluster);
        if (leftMs() == 0) {
            throw new LeaseLostException(name, grant.token(), "deadline", new FencepostException("its grant had run out when it arrived"));
        }
        cluster.log().repeated("late grant", "the grant of " + name + " had run out when it arrived, so the call queues again");
        return null;
    }

    /**
     * Cancels the acquire with this idempotency key, so that no lease leaks (C8). The cluster removes it from the queue
     * or releases its grant, and won't grant it if it arrives later.
     */
    private void cancel(String key) {
        Request request = Request.post(path + "/cancel", Map.of()).purpose(Purpose.RELEASE);
        try {
            // "cancelled" is the field by which the answer is recognized, and CLEANUP_MS is how long the cancel is
            // retried.
            cluster.change("cancel " + name, request, key, "cancelled").patience(Grant.CLEANUP_MS).run();
        } catch (FencepostException e) {
            cluster.log().warn("could not cancel an abandoned acquire, so its lease may be held until its TTL ends: " + e.getMessage());
        }
    }

    /**
     * Warns if this thread is about to wait for a lease that it holds, which may be a deadlock. The call still waits,
     * because work under a lease may legitimately start a task that queues for the same lease.
     */
    private void warnIfOwn(Refusal refusal, List<Long> ownTokens) {
        // The refusal of a shared lease does not name every holder, so any of this thread's tokens may be in the way.
        boolean shared = options.slots > 1 || refusal.is("slots_differ");
        for (long token : ownTokens) {
            if (shared || token == refusal.problem().number("holder_token")) {
                cluster.log().repeated("own " + token, "this thread is waiting for a lease that it holds: " + name + " (token " + token
                        + "). If the holder waits for it, neither can go on");
                return;
            }
        }
    }
}
