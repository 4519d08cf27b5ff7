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
 * Sends the attempts of an acquire, and waits for their answers, also while the acquire is in the lease's queue.
 *
 * <p>Other calls keep a timed-out attempt open while they retry. An acquire does not: an attempt that times out is
 * closed, and the next one gets twice as long (rule C18 in docs/reference/clients.md).
 */
final class AcquireSender implements Sender {
    /** The longest wait that the API allows in one request. A longer wait takes several requests. */
    static final long MAX_WAIT_MS = 300_000;

    /** A waiting request is replaced after this time, because proxies take 30 or 60 seconds of silence for a dead node. */
    private static final long RESEND_MS = 22_000;
    /**
     * How long the replaced request stays open alongside the new one, so that the cluster never sees the waiter
     * disconnect.
     */
    private static final long OVERLAP_MS = 3000;
    /** How often a waiting request checks whether the node hangs, the call was stopped, or it is time to send it again. */
    private static final long STEP_MS = 500;

    private final Credentials credentials;
    /** Returns how much of the program's wait is left. */
    private final Supplier<Long> leftMs;
    /** Returns a new copy of the acquire's JSON body, without wait_ms. */
    private final Supplier<Map<String, Object>> document;
    /**
     * The factor for the usual timeout of an attempt, Cluster.ATTEMPT_MS. It doubles after each attempt that times out,
     * up to Cluster.MAX_STRETCH.
     */
    private int stretch = 1;

    AcquireSender(Credentials credentials, Supplier<Long> leftMs, Supplier<Map<String, Object>> document) {
        this.credentials = credentials;
        this.leftMs = leftMs;
        this.document = document;
    }

    /** Sends one attempt. It ignores limitMs, and computes its own timeout. It returns null if {@link #queue} does. */
    @Override
    public Answered exchange(Attempt attempt, Request request, long limitMs, BooleanSupplier stopped) throws NetworkException {
        // Only a request with the purpose WAIT may wait in the queue.
        long waitMs = request.purpose() == Purpose.WAIT ? Math.min(leftMs.get(), MAX_WAIT_MS) : 0;
        try {
            Answer answer = waitMs == 0
                    ? attempt.node().exchange(request, stretch * Cluster.ATTEMPT_MS)
                    : queue(attempt, request, waitMs, stopped);
            return answer == null ? null : new Answered(attempt, answer);
        } catch (NetworkException e) {
            // silent() is true if the node did not answer in time.
            if (e.silent()) {
                stretch = Math.min(2 * stretch, Cluster.MAX_STRETCH);
            }
            throw e;
        }
    }

    /**
     * Sends an acquire that may wait in the queue for waitMs, and returns its answer. Meanwhile, the node's
     * {@link Prober} checks that the node is alive.
     *
     * <p>It returns null if the call was stopped, or if it is time to send the request again. The new request has the
     * same idempotency key, so it keeps the place in the queue, and also gets a grant that was made to the old one.
     */
    private Answer queue(Attempt attempt, Request request, long waitMs, BooleanSupplier stopped) throws NetworkException {
        Map<String, Object> waiting = document.get();
        waiting.put("wait_ms", waitMs);
        // FOREVER: a waiting request is expected to be silent, so its silence must not make the idle connections
        // suspect.
        Exchange exchange = attempt.node().send(request.body(Names.utf8(Json.write(waiting))), Time.FOREVER);
        Prober prober = attempt.node().prober();
        // hangs() counts how often the prober has found the node unresponsive. If the count grows, this attempt is
        // abandoned.
        int hangs = prober.hangs();
        long limitMs = waitMs + stretch * Cluster.ATTEMPT_MS;
        // An Allowance is a timeout that does not count pauses of this process. spend() returns false when it is used
        // up.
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
                // If the call was stopped, close the request now. If the request was sent and is due to be replaced,
                // close it only after OVERLAP_MS.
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

    /**
     * Returns whether to replace the waiting request: after RESEND_MS, or when the auth token has changed. A node ends
     * a wait as soon as it stops accepting the old auth token (C17).
     */
    private boolean resendIsDue(Attempt attempt, long waitMs) {
        credentials.refresh();
        // Either the request asked for a wait longer than RESEND_MS and has been open for that long, or the auth token
        // that it carries is no longer the current one.
        return waitMs > RESEND_MS && attempt.sent().elapsedMs() >= RESEND_MS || !credentials.token().equals(attempt.token());
    }
}
