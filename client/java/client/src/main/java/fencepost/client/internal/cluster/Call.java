package fencepost.client.internal.cluster;

import fencepost.client.FencepostException;
import fencepost.client.OutcomeUnknownException;
import fencepost.client.UnavailableException;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** One call of the API, with its retries and failover. One thread sets it up, and runs it once. */
public final class Call {
    private static final long MAX_PAUSE_MS = 500;
    private static final long TURN_STEP_MS = 1000;
    /** A call that has waited this long for its turn, while others failed, may give up without an attempt. */
    private static final long MIN_TURN_WAIT_MS = 10_000;

    private final Cluster cluster;
    private final String what;
    private final Request request;
    private final Predicate<Document> expected;
    private final boolean changes;
    private long patienceMs;
    private long maxAttemptMs = Time.FOREVER;
    private Supplier<RuntimeException> stop = () -> null;
    private Sender sender;
    private Outage outage;
    private boolean awaitsRoute;
    /** Whether an attempt may have been applied. */
    private boolean unknown;
    /** Whether a clean-up has put an interrupt aside. */
    private boolean interrupted;

    Call(Cluster cluster, String what, Request request, Predicate<Document> expected, boolean changes) {
        this.cluster = cluster;
        this.what = what;
        this.request = request;
        this.expected = expected;
        this.changes = changes;
        this.patienceMs = cluster.patienceMs();
    }

    public Call patience(long ms) {
        patienceMs = ms;
        return this;
    }

    public Call maxAttempt(long ms) {
        maxAttemptMs = ms;
        return this;
    }

    /** Ends the call as soon as the supplier returns a reason in place of null. It is asked before each attempt, too. */
    public Call stopWhen(Supplier<RuntimeException> reason) {
        stop = reason;
        return this;
    }

    /** Replaces the call's own hedge. */
    public Call sender(Sender other) {
        sender = other;
        return this;
    }

    public Call logOutage() {
        outage = new Outage(cluster, what);
        return this;
    }

    /** Says whether the call sits out the 404 of a proxy that has worked. */
    public Call awaitRoute(boolean awaits) {
        awaitsRoute = awaits;
        return this;
    }

    public Reply run() {
        Hedge hedge = new Hedge(Cluster.MAX_STRETCH);
        if (sender == null) {
            sender = hedge;
        }
        cluster.members().follow();
        try {
            return retry();
        } finally {
            hedge.close();
            cluster.members().unfollow();
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private Reply retry() {
        Stopwatch began = Stopwatch.start();
        boolean queued = false;
        int failures = 0;
        int timeouts = 0;
        Failure telling = null;
        while (true) {
            throwIfStopped();
            Outcome outcome = attemptInTurn(Math.min(cluster.attemptMs(timeouts), maxAttemptMs));
            if (outcome instanceof Reply reply) {
                return reply;
            }
            Failure failure = (Failure) outcome;
            throwIfFinal(failure, queued);
            unknown |= changes && (failure.verdict() == Failure.Verdict.UNKNOWN || failure.verdict() == Failure.Verdict.QUEUED);
            if (failure.verdict() == Failure.Verdict.QUEUED) {
                queued = true;
                failures = 0;
                outage.end();
                continue;
            }
            throwIfStopped();
            failures++;
            timeouts += failure.silent() ? 1 : 0;
            if (telling == null || failure.weight() >= telling.weight()) {
                telling = failure;
            }
            if (outage != null) {
                outage.failed(failure.error());
            }
            boolean untried = failure.verdict() == Failure.Verdict.UNSENT && failures < cluster.pool().nodes().size();
            if (began.elapsedMs() >= patienceMs && (!untried || unknown)) {
                throw !unknown && telling.error() instanceof Refusal refusal ? refusal : giveUp(telling.error());
            }
            if (!untried) {
                Threads.sleep(Time.backoffMs(failures, MAX_PAUSE_MS));
            }
        }
    }

    private void throwIfFinal(Failure failure, boolean queued) {
        if (!(failure.error() instanceof Refusal refusal)) {
            return;
        }
        if (failure.verdict() == Failure.Verdict.REFUSED) {
            throw refusal;
        }
        if (refusal.problem().text("reason").equals("cancelled")) {
            unknown = false; // a revoked waiter was taken out of its queue, which settles all earlier attempts
        }
        // A waiter that has a place can meet a limit because its last request still counts.
        boolean limited = queued && refusal.status() == 429;
        boolean temporary = limited || cluster.awaitsToken(refusal) || awaitsRoute && cluster.awaitsRoute(refusal);
        if (!temporary) {
            throw unknown ? giveUp(refusal) : refusal;
        }
    }

    /** A release or a cancel goes on after an interrupt, and after the client is closed (C8). */
    private RuntimeException stopReason() {
        if (request.purpose() == Purpose.RELEASE) {
            interrupted |= Thread.interrupted();
            return null;
        }
        RuntimeException reason = stop.get();
        return reason != null ? reason : cluster.stopReason(what);
    }

    private void throwIfStopped() {
        RuntimeException reason = stopReason();
        if (reason != null) {
            throw unknown ? giveUp(reason) : reason;
        }
    }

    private FencepostException giveUp(Exception cause) {
        return unknown
                ? new OutcomeUnknownException(what + ": outcome unknown: " + Log.describe(cause), cause)
                : new UnavailableException(what + ": unavailable: " + Log.describe(cause), cause);
    }

    /** Waits until fewer calls are under way, so that a burst of them doesn't open a connection each. */
    private Outcome attemptInTurn(long limitMs) {
        Semaphore turns = cluster.turns(request.purpose());
        if (turns == null) {
            return attempt(limitMs);
        }
        long asked = Time.now();
        while (!Threads.acquire(turns, TURN_STEP_MS)) {
            throwIfStopped();
            Exception failing = cluster.failing().get();
            if (failing != null && Time.now() - asked >= Math.max(patienceMs, MIN_TURN_WAIT_MS)) {
                throw giveUp(failing);
            }
        }
        try {
            return attempt(limitMs);
        } finally {
            turns.release();
        }
    }

    private Outcome attempt(long limitMs) {
        Credentials credentials = cluster.credentials();
        Node node = null;
        try {
            credentials.refresh();
            node = cluster.pool().pick();
            throwIfStopped();
            Attempt attempt = new Attempt(node, credentials.token(), Stopwatch.start());
            Sender.Answered answered = sender.exchange(attempt, request.bearer(attempt.token()), limitMs, () -> stopReason() != null);
            return answered == null ? new Failure(Failure.Verdict.QUEUED, null) : judge(answered.attempt(), answered.answer());
        } catch (NetworkException e) {
            if (e.local() && e.getCause() != null) {
                cluster.pool().closeIdleConnections();
            } else if (node != null && !e.local()) {
                cluster.pool().failed(node, e.silent());
            }
            cluster.failing().set(e);
            credentials.refreshAfterFailure();
            return Failure.of(e);
        }
    }

    private Outcome judge(Attempt attempt, Answer answer) {
        cluster.credentials().note(attempt.token(), answer.status());
        cluster.noteAnswer(answer);
        String leader = answer.header("fencepost-leader");
        Document document = answer.status() == 200 ? Document.parse(answer.body()) : Document.EMPTY;
        if (expected.test(document)) {
            if (request.purpose() == Purpose.RENEWAL) {
                cluster.members().noteDigest(answer);
                cluster.pool().renewed(attempt.node(), leader);
            } else {
                cluster.pool().answered(attempt.node(), leader);
            }
            cluster.failing().set(null);
            return new Reply(document, attempt.sent(), answer.header("fencepost-cluster"));
        }
        Failure failure = Failure.judge(what, attempt.node(), answer, request.body().length);
        if (failure.verdict() == Failure.Verdict.REFUSED) {
            cluster.pool().answered(attempt.node(), leader);
        } else {
            cluster.pool().answeredBadly(attempt.node(), answer.status());
        }
        cluster.failing().set(failure.error() instanceof Refusal ? null : failure.error());
        return failure;
    }
}
