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

/**
 * The client's view of one cluster: the state that all its calls share, such as the nodes, the credentials and the
 * limits on concurrency. {@link #read} and {@link #change} create the {@link Call} objects that send requests.
 */
public final class Cluster {
    /** The initial timeout of an attempt: how long a call waits for one node before it asks another. */
    public static final long ATTEMPT_MS = 2000;
    /**
     * After repeated timeouts, the timeout of an attempt grows, up to this many times ATTEMPT_MS. {@link Call} also
     * uses this number as its limit on open attempts, including the timed-out ones that may still get an answer.
     */
    public static final int MAX_STRETCH = 4;

    /** The limit on concurrent ordinary calls. Releases have a separate limit of the same size. */
    private static final int MAX_CALLS = 128;
    /** With a low limit on file descriptors, only one concurrent call is allowed for every 16 descriptors. */
    private static final int DESCRIPTORS_PER_CALL = 16;

    private final Credentials credentials;
    private final long patienceMs;
    private final Log log;
    /** Holds the known nodes, and picks the node for each attempt. */
    private final Pool pool;
    /** Keeps TLS connections open to the nodes that are not in use, ready for a failover. */
    private final Warmer warmer;
    /** Polls the cluster's member list, and adds the members to the pool. */
    private final Members members;
    /**
     * The semaphores that limit concurrent attempts: one for ordinary calls, and one for releases. A permit is called a
     * turn. Renewals and background checks need none, because they are few. Waiting acquires are limited separately, in
     * {@code Acquisition}.
     */
    private final Map<Purpose, Semaphore> turns;
    /**
     * The error of the latest attempt of any call. It is null if that attempt succeeded or was refused. A call that has
     * waited too long for a turn gives up with this error.
     */
    private final AtomicReference<Exception> failing = new AtomicReference<>();
    /** The ID of the cluster that answered last. It shows when the cluster was replaced by a new one. */
    private volatile String answeredBy = "";
    private volatile boolean closed;

    public Cluster(List<BaseUrl> endpoints, Credentials credentials, long patienceMs, Log log) {
        this.credentials = credentials;
        this.patienceMs = patienceMs;
        this.log = log;
        this.pool = new Pool(endpoints, credentials);
        this.warmer = new Warmer(pool);
        this.members = new Members(pool, warmer, credentials);
        // Descriptors.LIMIT is the number of files that the process may open. Both semaphores are fair (true).
        int calls = Math.max(1, Math.min(MAX_CALLS, Descriptors.LIMIT / DESCRIPTORS_PER_CALL));
        this.turns = Map.of(Purpose.CALL, new Semaphore(calls, true), Purpose.RELEASE, new Semaphore(calls, true));
    }

    /**
     * Creates a call that changes nothing, or that may be applied any number of times.
     *
     * @param what describes the call in error messages, such as "get report"
     * @param expected the name of a distinctive field of a successful answer, which tells it apart from a proxy's 200
     */
    public Call read(String what, Request request, String expected) {
        return read(what, request, answer -> answer.has(expected));
    }

    /** Like the other {@code read}, for an answer that takes more than one field to recognize. */
    public Call read(String what, Request request, Predicate<Document> expected) {
        // false: the call is not a change, so its outcome is never unknown.
        return new Call(this, what, request, expected, false);
    }

    /**
     * Creates a call that changes something. All its attempts carry {@code key} as their idempotency key, so that the
     * change is applied once (rule C3 in docs/reference/clients.md). The other parameters are those of {@code read}.
     */
    public Call change(String what, Request request, String key, String expected) {
        return change(what, request, key, answer -> answer.has(expected));
    }

    /** Like the other {@code change}, for an answer that takes more than one field to recognize. */
    public Call change(String what, Request request, String key, Predicate<Document> expected) {
        return new Call(this, what, request.header("Idempotency-Key", key), expected, true);
    }

    /** Returns a new idempotency key. */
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

    /** Returns whether the URL is one of the endpoints that the program has configured. */
    public boolean hasEndpoint(BaseUrl url) {
        return pool.configured().stream().anyMatch(endpoint -> endpoint.url().equals(url));
    }

    /**
     * Returns the timeout for a call's next attempt, given how many of its attempts have timed out. Repeated timeouts
     * may mean that the network is just slow, so the timeout doubles after each round. A round is as many timeouts as
     * there are nodes, but at least three.
     */
    public long attemptMs(int timeouts) {
        if (timeouts == 0) {
            return ATTEMPT_MS;
        }
        int rounds = timeouts / Math.max(3, pool.nodes().size());
        // The factor is 2 to the power of rounds, at most MAX_STRETCH. The inner min only keeps the shift from
        // overflowing.
        return ATTEMPT_MS * Math.min(1 << Math.min(rounds, MAX_STRETCH), MAX_STRETCH);
    }

    /**
     * Returns whether the error is a 401 that is worth retrying, because the auth token may be in the middle of a
     * rotation.
     */
    public boolean awaitsToken(Exception error) {
        return error instanceof RefusedException refused && refused.status() == 401 && credentials.rotating(patienceMs);
    }

    /**
     * Returns whether the refusal is a proxy's 404 that is worth retrying, because the client has reached the cluster
     * before. An ingress answers 404 while it is being reconfigured. Before it returns true, it logs that the client
     * keeps trying.
     */
    public boolean awaitsRoute(RefusedException refused) {
        // Only a node's refusal has an error code. hasWorked() is true once any node has answered this client.
        if (refused.status() != 404 || refused.code().isPresent() || !pool.network().hasWorked()) {
            return false;
        }
        // repeated() logs at most once in five minutes for each topic, which is its first argument.
        log.repeated("lost route", "a proxy has no route to the cluster, and the client keeps trying: " + refused.getMessage());
        return true;
    }

    /** Returns the cluster ID in the latest answer that had one and was no server error. It is empty before that. */
    public String answeredBy() {
        return answeredBy;
    }

    void noteAnswer(Answer answer) {
        String id = answer.header("fencepost-cluster");
        if (!id.isEmpty() && answer.status() < 500) {
            answeredBy = id;
        }
    }

    /** Returns the semaphore that limits requests of this purpose, or null if there is none. */
    Semaphore turns(Purpose purpose) {
        return turns.get(purpose);
    }

    AtomicReference<Exception> failing() {
        return failing;
    }

    /** Returns an exception to throw if this thread is interrupted or the client is closed, and otherwise null. */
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
        // retire closes a node's idle connections, and keeps none from then on. Requests, such as releases, still work.
        pool.nodes().forEach(Node::retire);
    }
}
