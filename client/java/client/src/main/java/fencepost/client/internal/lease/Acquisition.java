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

/** Gets a lease. A waiter that has lost its place, or whose grant came too late, queues again for the rest of its wait (C9). */
final class Acquisition {
    /** A waiter has two connections while it repeats its request, so all waiters use at most half of the descriptors (C20). */
    private static final int SEAT_COUNT = Math.max(1, Descriptors.LIMIT / 4);
    private static final Semaphore SEATS = new Semaphore(SEAT_COUNT, true);
    /** From so many waiters on, a call asks for a seat only once it knows that its lease is held. */
    private static final int CROWD = Math.min(32, SEAT_COUNT);
    /** Waiters without a seat ask for their lease once a second, and all together at most 50 times. */
    private static final long POLL_MS = 1000;
    private static final long POLL_SPACING_MS = 20;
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
        this.waitMs = Math.max(0, options.waitMs);
        this.sender = new AcquireSender(cluster.credentials(), this::leftMs, this::document);
    }

    private long leftMs() {
        return Math.max(0, waitMs - began.elapsedMs());
    }

    private Map<String, Object> document() {
        return Json.object(
                "holder", options.holder == null ? DefaultHolder.NAME : options.holder,
                "ttl_ms", options.initialTtlMs == Options.UNSET ? options.ttlMs : options.initialTtlMs,
                "grace_ms", options.graceMs,
                "slots", options.slots,
                "take", options.take,
                "metadata", options.metadata);
    }

    Grant run() {
        try {
            Grant grant = askAtOnce();
            return grant != null ? grant : await();
        } catch (Refusal refusal) {
            throw refusal.is("lease_held") ? new LeaseHeldException(refusal.getMessage(), name) : refusal;
        }
    }

    /** A request that waits doesn't say that it has to. So whoever needs to know asks without a wait first. */
    private Grant askAtOnce() {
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

    private Grant await() {
        boolean seated = false;
        cluster.warmer().enter();
        try {
            for (int places = 1;; places++) {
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

    private Grant askAgain(boolean seated) {
        try {
            return ask(seated ? Purpose.WAIT : Purpose.CALL);
        } catch (Refusal refusal) {
            // During an outage, the cluster can end a wait that is longer than it was told.
            boolean early = !seated || waitMs > AcquireSender.MAX_WAIT_MS;
            if (!wouldQueue(refusal) || !early || leftMs() == 0) {
                throw refusal;
            }
            return null;
        }
    }

    private static boolean wouldQueue(Refusal refusal) {
        return refusal.is("lease_held") || refusal.is("slots_differ");
    }

    /** Asks under a new key. It returns null if the place or the grant is gone, and there is time to ask again. */
    private Grant ask(Purpose purpose) {
        String key = Cluster.newKey();
        String what = "acquire " + name;
        Call call = cluster.change(what, Request.post(path + "/acquire", document()).purpose(purpose), key, "expires_in_ms");
        if (waitMs > 0) {
            call.logOutage();
        }
        Reply reply;
        try {
            reply = call.patience(leftMs() + cluster.patienceMs()).awaitRoute(waitMs > Time.FOREVER / 2).sender(sender).run();
        } catch (OutcomeUnknownException unknown) {
            cancel(key);
            throw Objects.requireNonNullElse(cluster.stopReason(what), unknown);
        } catch (Refusal refusal) {
            if ((refusal.is("cancelled") || refusal.is("lease_lost")) && leftMs() > 0) {
                return null;
            }
            throw refusal;
        }
        Document granted = reply.document();
        return accept(new Grant(name, granted.number("token"), granted, options.ttlMs, reply.sent(), reply.clusterId()), key);
    }

    private Grant accept(Grant grant, String key) {
        RuntimeException stopped = cluster.stopReason("acquire " + name);
        if (stopped != null) {
            cancel(key);
            throw stopped;
        }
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

    /** Gives back the place or the lease that an acquire may have got, or may still get (C8). */
    private void cancel(String key) {
        Request request = Request.post(path + "/cancel", Map.of()).purpose(Purpose.RELEASE);
        try {
            cluster.change("cancel " + name, request, key, "cancelled").patience(Grant.CLEANUP_MS).run();
        } catch (FencepostException e) {
            cluster.log().warn("could not cancel an abandoned acquire, so its lease may be held until its TTL ends: " + e.getMessage());
        }
    }

    /** The call keeps waiting, because work may rightly start a task that queues behind it. */
    private void warnIfOwn(Refusal refusal, List<Long> ownTokens) {
        boolean shared = options.slots > 1 || refusal.is("slots_differ"); // then the refusal does not name every holder
        for (long token : ownTokens) {
            if (shared || token == refusal.problem().number("holder_token")) {
                cluster.log().repeated("own " + token, "this thread is waiting for a lease that it holds: " + name + " (token " + token
                        + "). If the holder waits for it, neither can go on");
                return;
            }
        }
    }
}
