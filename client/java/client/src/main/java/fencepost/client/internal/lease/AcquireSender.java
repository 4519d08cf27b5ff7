package fencepost.client.internal.lease;

import fencepost.client.internal.cluster.Attempt;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Sender;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Prober;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Json;
import fencepost.client.internal.runtime.Allowance;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * Sends the attempts of an acquire. They are not hedged, because a node may cancel a delivered grant when a repeat of its request
 * is abandoned. Instead the timeouts double after each attempt that is given up (C18).
 */
final class AcquireSender implements Sender {
    /** The longest wait that a request may ask for. */
    static final long MAX_WAIT_MS = 300_000;

    /** Proxies take a request that is silent for 30 or 60 seconds as a sign that the node is dead. */
    private static final long RESEND_MS = 22_000;
    /** The old request stays open for this long, so the waiter is never disconnected. */
    private static final long OVERLAP_MS = 3000;
    private static final long STEP_MS = 500;

    private final Credentials credentials;
    private final Supplier<Long> leftMs;
    private final Supplier<Map<String, Object>> document;
    private int stretch = 1;

    AcquireSender(Credentials credentials, Supplier<Long> leftMs, Supplier<Map<String, Object>> document) {
        this.credentials = credentials;
        this.leftMs = leftMs;
        this.document = document;
    }

    @Override
    public Answered exchange(Attempt attempt, Request request, long limitMs, BooleanSupplier stopped) throws NetworkException {
        long waitMs = request.purpose() == Purpose.WAIT ? Math.min(leftMs.get(), MAX_WAIT_MS) : 0;
        try {
            Answer answer = waitMs == 0
                    ? attempt.node().exchange(request, stretch * Cluster.ATTEMPT_MS)
                    : queue(attempt, request, waitMs, stopped);
            return answer == null ? null : new Answered(attempt, answer);
        } catch (NetworkException e) {
            if (e.silent()) {
                stretch = Math.min(2 * stretch, Cluster.MAX_STRETCH);
            }
            throw e;
        }
    }

    /** Returns null when it is time to send the request again. Under the same key, the new one gets this one's answer, too. */
    private Answer queue(Attempt attempt, Request request, long waitMs, BooleanSupplier stopped) throws NetworkException {
        Map<String, Object> waiting = document.get();
        waiting.put("wait_ms", waitMs);
        Exchange exchange = attempt.node().send(request.body(Names.utf8(Json.write(waiting))), Time.FOREVER);
        Prober prober = attempt.node().prober();
        int hangs = prober.hangs();
        long limitMs = waitMs + stretch * Cluster.ATTEMPT_MS;
        Allowance allowance = new Allowance(limitMs, STEP_MS);
        prober.enter(stretch);
        try {
            do {
                Answer answer = exchange.poll(allowance.stepMs());
                if (answer != null) {
                    return answer;
                }
                if (prober.hangs() != hangs) {
                    throw exchange.giveUp("the node has stopped answering");
                }
                if (stopped.getAsBoolean() || exchange.sent() && resendIsDue(attempt, waitMs)) {
                    Threads.after(stopped.getAsBoolean() ? 0 : OVERLAP_MS, exchange::close);
                    return null;
                }
            } while (allowance.spend());
            throw exchange.giveUp("no answer within " + limitMs + " ms");
        } finally {
            prober.leave();
        }
    }

    /** A node ends a wait when it drops the old token, so a new token is a reason, too (C17). */
    private boolean resendIsDue(Attempt attempt, long waitMs) {
        credentials.refresh();
        return waitMs > RESEND_MS && attempt.sent().elapsedMs() >= RESEND_MS || !credentials.token().equals(attempt.token());
    }
}
