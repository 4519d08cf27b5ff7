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

/**
 * One call of the HTTP API, with its retries and its failover to other nodes. {@link Cluster} creates it; then one
 * thread configures it, and runs it once.
 *
 * <p>Each sending of the request is an <em>attempt</em>. The call retries until it gets the expected answer, gets a
 * final refusal, is stopped, or has used up its patience. It keeps track of whether any attempt may have been applied,
 * because it must then report an unknown outcome, and not "nothing changed" (promise P10 in
 * docs/reference/promises.md).
 *
 * <p>A semaphore limits how many attempts the client's calls make concurrently. A <em>turn</em> is one of its permits.
 *
 * <p>Each failed attempt has a <em>verdict</em>:
 * <ul>
 * <li>REFUSED: the cluster has refused the whole call, so no attempt has changed anything.
 * <li>REJECTED: this attempt was refused, for example with a 401, but an earlier one may have been applied.
 * <li>UNAVAILABLE: the node could not serve this attempt. UNSENT: the request was never sent.
 * <li>UNKNOWN: this attempt may have been applied.
 * <li>QUEUED: the request is an acquire that waits in a lease's queue, and it is time to send it again.
 * </ul>
 */
public final class Call {
    /** The longest backoff between attempts. */
    private static final long MAX_PAUSE_MS = 500;
    /** How often a call that waits for a turn checks whether it should stop waiting. */
    private static final long TURN_STEP_MS = 1000;
    /** A call waits at least this long for a turn before it gives up, even if its patience is shorter. */
    private static final long MIN_TURN_WAIT_MS = 10_000;

    private final Cluster cluster;
    /** Describes the call in error messages, such as "get report". */
    private final String what;
    private final Request request;
    /** Recognizes the JSON body of a successful answer, as opposed to a 200 from a proxy. */
    private final Predicate<Document> expected;
    /** Whether the request is a change. Only a change can have an unknown outcome. */
    private final boolean changes;
    private long patienceMs;
    private long maxAttemptMs = Time.FOREVER;
    private Supplier<RuntimeException> stop = () -> null;
    private Sender sender;
    /** The attempts that have timed out. {@link #run} sets it. */
    private Unanswered unanswered;
    /** Why the recent attempts have failed. {@link #run} sets it. */
    private Causes causes;
    /** Logs long outages. It is null unless {@link #logOutage} was called. */
    private Outage outage;
    /** Whether to retry after a proxy's 404, which may mean that the proxy has briefly lost its route to the cluster. */
    private boolean awaitsRoute;
    /** Whether an attempt so far may have been applied. */
    private boolean unknown;
    /**
     * Whether {@link #stopReason} has cleared the thread's interrupt flag, so that a release or cancel could continue.
     * {@link #run} then sets the flag again at its end.
     */
    private boolean interrupted;

    Call(Cluster cluster, String what, Request request, Predicate<Document> expected, boolean changes) {
        this.cluster = cluster;
        this.what = what;
        this.request = request;
        this.expected = expected;
        this.changes = changes;
        this.patienceMs = cluster.patienceMs();
    }

    /** Sets how long the call is retried, in place of the client's patience. */
    public Call patience(long ms) {
        patienceMs = ms;
        return this;
    }

    /** Caps the timeout of each attempt. */
    public Call maxAttempt(long ms) {
        maxAttemptMs = ms;
        return this;
    }

    /**
     * Makes the call stop as soon as the supplier returns an exception instead of null. The supplier is polled before
     * and during each attempt. The call throws that exception, or an OutcomeUnknownException if a change may have been
     * applied.
     */
    public Call stopWhen(Supplier<RuntimeException> reason) {
        stop = reason;
        return this;
    }

    /**
     * Sets what sends the attempts. The default is a {@link Hedge}, which keeps a timed-out attempt open while the next
     * one runs, and takes the first answer.
     */
    public Call sender(Sender other) {
        sender = other;
        return this;
    }

    /** Makes the call log a warning if no node serves it for a while. */
    public Call logOutage() {
        outage = new Outage(cluster, what);
        return this;
    }

    /** Sets whether the call retries after a proxy's 404, provided that the client has reached the cluster before. */
    public Call awaitRoute(boolean awaits) {
        awaitsRoute = awaits;
        return this;
    }

    /** Runs the call, and returns the successful answer. Every other outcome is an exception. */
    public Reply run() {
        // MAX_STRETCH serves here as the limit on the attempts that stay open at the same time.
        Hedge hedge = new Hedge(Cluster.MAX_STRETCH);
        if (sender == null) {
            sender = hedge;
        }
        unanswered = sender instanceof Hedge used ? used.unanswered() : new Unanswered();
        causes = sender instanceof Hedge used ? used.causes() : new Causes();
        // Between follow and unfollow, the client keeps its list of the cluster's members up to date.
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
        // queued is set once an acquire has been waiting in a lease's queue.
        boolean queued = false;
        int failures = 0;
        int timeouts = 0;
        // lastSent is the error of the last attempt that was sent.
        Exception lastSent = null;
        while (true) {
            throwIfStopped();
            // The timeout of an attempt grows with the number of attempts that have timed out.
            Outcome outcome = attemptInTurn(Math.min(cluster.attemptMs(timeouts), maxAttemptMs));
            if (outcome instanceof Reply reply) {
                return reply;
            }
            Failure failure = (Failure) outcome;
            throwIfFinal(failure, queued);
            // A queued acquire may be granted at any time, so its outcome is unknown too.
            unknown |= changes && (failure.verdict() == Failure.Verdict.UNKNOWN || failure.verdict() == Failure.Verdict.QUEUED);
            // This is not a failure: a waiting acquire is due to be sent again, without a backoff.
            if (failure.verdict() == Failure.Verdict.QUEUED) {
                queued = true;
                failures = 0;
                outage.end();
                causes.clear();
                continue;
            }
            throwIfStopped();
            failures++;
            // silent() is true if the attempt timed out.
            timeouts += failure.silent() ? 1 : 0;
            if (failure.verdict() != Failure.Verdict.UNSENT) {
                lastSent = failure.error();
            }
            if (outage != null) {
                outage.failed(causes, failure.error());
            }
            // untried: this request was never sent, and there may be nodes left to try. The next one then gets no
            // backoff.
            boolean untried = failure.verdict() == Failure.Verdict.UNSENT && failures < cluster.pool().nodes().size();
            // Give up when the patience has run out. But if no attempt can have been applied, first try the untried
            // nodes.
            if (began.elapsedMs() >= patienceMs && (!untried || unknown)) {
                // A refusal means "nothing changed", so it is thrown as it is only if no attempt can have been applied.
                if (!unknown && lastSent instanceof Refusal refusal) {
                    throw refusal;
                }
                throw giveUp(causes.describe(failure.error()), causes.telling(failure.error()));
            }
            if (!untried) {
                Threads.sleep(Time.backoffMs(failures, MAX_PAUSE_MS));
            }
        }
    }

    /** Throws if the failure is a refusal that a retry can't overcome. Returns if the call may retry. */
    private void throwIfFinal(Failure failure, boolean queued) {
        if (!(failure.error() instanceof Refusal refusal)) {
            return;
        }
        if (failure.verdict() == Failure.Verdict.REFUSED) {
            throw refusal;
        }
        if (refusal.problem().text("reason").equals("cancelled")) {
            // The waiter's access was revoked, and the cluster has cancelled its acquire, including all earlier
            // attempts.
            unknown = false;
        }
        // A waiter that is already queued can get a 429 because its previous request still counts towards the limit.
        boolean limited = queued && refusal.status() == 429;
        // Three refusals are retried: that 429, a 401 while the auth token is being rotated (awaitsToken), and a
        // proxy's 404 if this call has asked for that (awaitsRoute).
        boolean temporary = limited || cluster.awaitsToken(refusal) || awaitsRoute && cluster.awaitsRoute(refusal);
        if (!temporary) {
            throw unknown ? giveUp(Log.describe(refusal), refusal) : refusal;
        }
    }

    /**
     * Returns the exception with which the call must stop, or null if it may continue. A release or a cancel never
     * stops early, not even after an interrupt or after the client is closed, so that no lease leaks (rule C8 in
     * docs/reference/clients.md).
     */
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
        if (reason == null) {
            return;
        }
        if (!unknown) {
            throw reason;
        }
        String before = causes.telling(reason) == reason ? "" : "; before that: " + causes.describe(reason);
        throw giveUp(Log.describe(reason) + before, reason);
    }

    /**
     * Returns the exception for a call that stops retrying: unknown outcome if it may have been applied, else
     * unavailable.
     */
    private FencepostException giveUp(String why, Exception cause) {
        return unknown
                ? new OutcomeUnknownException(what + ": outcome unknown: " + why, cause)
                : new UnavailableException(what + ": unavailable: " + why, cause);
    }

    /**
     * Waits for a turn, and then makes one attempt. Turns keep a burst of calls from opening one connection each. If no
     * turn comes within the patience while the attempts of other calls are failing, this throws without an attempt.
     */
    private Outcome attemptInTurn(long limitMs) {
        Semaphore turns = cluster.turns(request.purpose());
        // Renewals, waiting acquires and background requests need no turn.
        if (turns == null) {
            return attempt(limitMs);
        }
        long asked = Time.now();
        while (!Threads.acquire(turns, TURN_STEP_MS)) {
            throwIfStopped();
            // failing is the error of the latest attempt of any call of this client, or null if that attempt succeeded
            // or was refused.
            Exception failing = cluster.failing().get();
            if (failing != null && Time.now() - asked >= Math.max(patienceMs, MIN_TURN_WAIT_MS)) {
                throw giveUp(Log.describe(failing), failing);
            }
        }
        try {
            return attempt(limitMs);
        } finally {
            turns.release();
        }
    }

    /** Sends the request to the node that the pool picks, and waits up to limitMs for an answer. */
    private Outcome attempt(long limitMs) {
        Credentials credentials = cluster.credentials();
        Node node = null;
        Attempt attempt = null;
        try {
            // Reread the auth token and TLS files, if that is due.
            credentials.refresh();
            node = cluster.pool().pick();
            throwIfStopped();
            attempt = new Attempt(node, credentials.token(), Stopwatch.start());
            Sender.Answered answered = sender.exchange(attempt, request.bearer(attempt.token()), limitMs, () -> stopReason() != null);
            // The sender returns null for an acquire that is still queued. That failure has no error.
            return answered == null ? new Failure(Failure.Verdict.QUEUED, null) : judge(answered.attempt(), answered.answer());
        } catch (NetworkException e) {
            // A failure is local if its origin is in this process. If it also has a cause, no socket could be opened,
            // so free some file descriptors. Any failure that is not local counts against the node.
            if (e.local() && e.getCause() != null) {
                cluster.pool().closeIdleConnections();
            } else if (node != null && !e.local()) {
                cluster.pool().failed(node, e.silent());
            }
            if (attempt != null && e.silent()) {
                unanswered.timedOut(attempt);
            }
            causes.add(node, e, attempt == null ? 0 : attempt.sent().elapsedMs());
            cluster.failing().set(e);
            credentials.refreshAfterFailure();
            return Failure.of(e);
        }
    }

    /** Classifies an answer as a reply or a failure, and updates what the client knows about the node and the cluster. */
    private Outcome judge(Attempt attempt, Answer answer) {
        // Record whether the auth token was accepted, and which cluster has answered.
        cluster.credentials().note(attempt.token(), answer.status());
        cluster.noteAnswer(answer);
        String leader = answer.header("fencepost-leader");
        Document document = answer.status() == 200 ? Document.parse(answer.body()) : Document.EMPTY;
        if (expected.test(document)) {
            // The pool uses the leader's URL to send later requests straight to the leader. A renewal's answer also has
            // a digest of the member list, which can save a poll of that list.
            if (request.purpose() == Purpose.RENEWAL) {
                cluster.members().noteDigest(answer);
                cluster.pool().renewed(attempt.node(), leader);
            } else {
                cluster.pool().answered(attempt.node(), leader);
            }
            unanswered.answered(attempt);
            causes.clear();
            cluster.failing().set(null);
            return new Reply(document, attempt.sent(), answer.header("fencepost-cluster"));
        }
        Failure failure = Failure.judge(what, attempt.node(), answer, request.body().length);
        causes.add(attempt.node(), failure.error(), attempt.sent().elapsedMs());
        // A definite refusal shows that the node works. After any other failure, the pool picks a node again.
        if (failure.verdict() == Failure.Verdict.REFUSED) {
            cluster.pool().answered(attempt.node(), leader);
            unanswered.answered(attempt);
        } else {
            cluster.pool().answeredBadly(attempt.node(), answer.status());
        }
        cluster.failing().set(failure.error() instanceof Refusal ? null : failure.error());
        return failure;
    }
}
