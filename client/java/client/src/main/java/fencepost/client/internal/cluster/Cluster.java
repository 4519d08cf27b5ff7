package fencepost.client.internal.cluster;

import fencepost.client.CallInterruptedException;
import fencepost.client.RefusedException;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Descriptors;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Predicate;

/** What all calls of a client share. */
public final class Cluster {
    /** How long a call waits for one node before it asks another. */
    public static final long ATTEMPT_MS = 2000;
    /** How many attempts of a call are open at most. A timeout grows to so many times ATTEMPT_MS. */
    public static final int MAX_STRETCH = 4;

    /** How many calls are under way at once, and how many releases beside them. */
    private static final int MAX_CALLS = 128;
    private static final int DESCRIPTORS_PER_CALL = 16;

    private final Credentials credentials;
    private final long patienceMs;
    private final Log log;
    private final Pool pool;
    private final Warmer warmer;
    private final Members members;
    /** Renewals and checks are few, and waits have their seats. */
    private final Map<Purpose, Semaphore> turns;
    /** Why the latest attempt of any call got no answer from the cluster; null if it got one. */
    private final AtomicReference<Exception> failing = new AtomicReference<>();
    private volatile String answeredBy = "";
    private volatile boolean closed;

    public Cluster(List<BaseUrl> endpoints, Credentials credentials, long patienceMs, Log log) {
        this.credentials = credentials;
        this.patienceMs = patienceMs;
        this.log = log;
        this.pool = new Pool(endpoints, credentials);
        this.warmer = new Warmer(pool);
        this.members = new Members(pool, warmer, credentials);
        int calls = Math.max(1, Math.min(MAX_CALLS, Descriptors.LIMIT / DESCRIPTORS_PER_CALL));
        this.turns = Map.of(Purpose.CALL, new Semaphore(calls, true), Purpose.RELEASE, new Semaphore(calls, true));
    }

    /**
     * Prepares a call that changes nothing, or that may be applied any number of times.
     *
     * @param what for errors, such as "get report"
     * @param expected a field with an uncommon name, by which the answer is told from a proxy's
     */
    public Call read(String what, Request request, String expected) {
        return read(what, request, answer -> answer.has(expected));
    }

    /** The same, for an answer that no single field tells from a proxy's. */
    public Call read(String what, Request request, Predicate<Document> expected) {
        return new Call(this, what, request, expected, false);
    }

    /** Prepares a change, all of whose attempts carry this Idempotency-Key (C3). */
    public Call change(String what, Request request, String key, String expected) {
        return change(what, request, key, answer -> answer.has(expected));
    }

    /** The same, for an answer that no single field tells from a proxy's. */
    public Call change(String what, Request request, String key, Predicate<Document> expected) {
        return new Call(this, what, request.header("Idempotency-Key", key), expected, true);
    }

    public static String newKey() {
        return UUID.randomUUID().toString();
    }

    public Credentials credentials() {
        return credentials;
    }

    public long patienceMs() {
        return patienceMs;
    }

    public Log log() {
        return log;
    }

    public Pool pool() {
        return pool;
    }

    public Warmer warmer() {
        return warmer;
    }

    public Members members() {
        return members;
    }

    public boolean hasEndpoint(BaseUrl url) {
        return pool.configured().stream().anyMatch(endpoint -> endpoint.url().equals(url));
    }

    /** Returns the limit of an attempt. It doubles once each node has been silent, since the network may just be slow. */
    public long attemptMs(int timeouts) {
        if (timeouts == 0) {
            return ATTEMPT_MS;
        }
        int rounds = timeouts / Math.max(3, pool.nodes().size());
        return ATTEMPT_MS * Math.min(1 << Math.min(rounds, MAX_STRETCH), MAX_STRETCH);
    }

    /** Returns whether an attempt got a 401 that a new token may yet cure. */
    public boolean awaitsToken(Exception error) {
        return error instanceof RefusedException refused && refused.status() == 401 && credentials.rotating(patienceMs);
    }

    /**
     * Returns whether an attempt got a proxy's 404, although the client has reached the cluster before. An ingress answers so
     * while it is being reconfigured. If so, it logs that the caller keeps trying.
     */
    public boolean awaitsRoute(RefusedException refused) {
        if (refused.status() != 404 || refused.code().isPresent() || !pool.network().hasWorked()) {
            return false;
        }
        log.repeated("lost route", "a proxy has no route to the cluster, and the client keeps trying: " + refused.getMessage());
        return true;
    }

    /** Returns the id of the cluster that last decided a call. It is empty if none has told it. */
    public String answeredBy() {
        return answeredBy;
    }

    void noteAnswer(Answer answer) {
        String id = answer.header("fencepost-cluster");
        if (!id.isEmpty() && answer.status() < 500) {
            answeredBy = id;
        }
    }

    /** Returns null if such requests need not wait for their turn. */
    Semaphore turns(Purpose purpose) {
        return turns.get(purpose);
    }

    AtomicReference<Exception> failing() {
        return failing;
    }

    /** Returns why this thread must end its call, or null. */
    public RuntimeException stopReason(String what) {
        if (Threads.interrupted()) {
            return new CallInterruptedException(what + ": the thread was interrupted", null);
        }
        return closed ? new IllegalStateException(what + ": the client is closed") : null;
    }

    public boolean closed() {
        return closed;
    }

    public void close() {
        closed = true;
        members.close();
        pool.nodes().forEach(Node::retire);
    }
}
