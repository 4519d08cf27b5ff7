package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import fencepost.client.RefusedException;
import fencepost.client.UnavailableException;
import fencepost.client.internal.cluster.Causes;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Outage;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Passes server-sent events to a {@link Subscriber}, for a watch or a mirror. It reads from one node through an
 * {@link EventStream}, and when that stream fails, opens another at any node. It has no thread of its own: one thread
 * calls {@link #advance} in a loop, and any thread may close it.
 */
final class Subscription {
    /** The longest backoff before a new stream. */
    private static final long MAX_PAUSE_MS = 500;

    private final Cluster cluster;
    private final Route route;
    private final Subscriber subscriber;
    /** Counts consecutive failures, and logs a warning if no node serves the subscription for a while. */
    private final Outage outage;
    private final Causes causes = new Causes();
    private final Stopwatch began = Stopwatch.start();
    private final AtomicBoolean released = new AtomicBoolean();
    private volatile boolean closed;
    /** The open stream, or null between streams. It is volatile because any thread may close it. */
    private volatile EventStream stream;
    /** The node of the latest stream, or null if none could be picked. */
    private Node node;
    /** How many messages the subscriber had accepted before the latest stream. */
    private long messagesBefore;
    /** How many streams have failed since one last made progress. */
    private int failures;
    /** When the backoff after a failed stream ends, on the monotonic clock. */
    private long retryAt;
    /** The error that has ended the subscription, or null. The next call of {@link #advance} throws it. */
    private FencepostException end;

    Subscription(Cluster cluster, Route route, Subscriber subscriber) {
        this.cluster = cluster;
        this.route = route;
        this.subscriber = subscriber;
        this.outage = new Outage(cluster, "a " + route.what());
        // Until release() calls unfollow, the client keeps its list of the cluster's members up to date.
        cluster.members().follow();
    }

    /** Returns whether any stream has delivered a message. From then on, outages are retried without a time limit. */
    boolean begun() {
        return subscriber.messages() > 0;
    }

    /** Returns whether the subscription or its client is closed. */
    boolean closed() {
        return closed || cluster.closed();
    }

    /** Makes one step: it sleeps during a backoff, or else reads from the stream, after opening one if necessary. */
    void advance(long timeoutMs) {
        // stopReason returns an exception if the thread is interrupted or the client is closed.
        RuntimeException stopped = end != null ? end : cluster.stopReason(route.what());
        if (stopped != null) {
            throw stopped;
        }
        if (Time.now() < retryAt) {
            Threads.sleep(Math.min(timeoutMs, retryAt - Time.now()));
            return;
        }
        try {
            if (stream == null) {
                messagesBefore = subscriber.messages();
                // Clear the node first, so that the previous one is not blamed if pick() throws.
                node = null;
                node = cluster.pool().pick();
                long limitMs = Math.min(cluster.attemptMs(failures), route.silenceMs());
                stream = new EventStream(cluster.credentials(), node, route, subscriber, limitMs);
            }
            stream.read(timeoutMs);
        } catch (NetworkException | FencepostException e) {
            failed(e);
        }
    }

    /** Closes the failed stream, and either ends the subscription or schedules a retry. */
    private void failed(Exception error) {
        closeStream();
        stream = null;
        if (closed) {
            return;
        }
        long messages = subscriber.messages() - messagesBefore;
        if (messages > 0) {
            outage.end();
            causes.clear();
        }
        causes.add(node, error, 0); // 0: streams never overlap
        // Every stream begins with a message, so it takes a second one to show that the stream made progress.
        if (messages > 1) {
            failures = 0;
        }
        failures++;
        Subscriber.Retry retry;
        try {
            retry = subscriber.failed(error, node);
            if (retry == Subscriber.Retry.UNDECIDED) {
                throwIfFinal(error);
            }
        } catch (FencepostException e) {
            end = e;
            return;
        }
        retryAt = retry == Subscriber.Retry.NOW ? 0 : Time.now() + Time.backoffMs(failures, MAX_PAUSE_MS);
        outage.failed(causes, error);
        NetworkException network = error instanceof NetworkException e ? e : null;
        // Count the failure against the node, so that the pool picks again, unless the cause is local to this process.
        // The second argument of failed says whether the node timed out.
        if (node != null && (network == null || !network.local())) {
            cluster.pool().failed(node, network != null && network.silent());
        }
    }

    /** Throws if the error ends the subscription, and returns if it should retry. */
    private void throwIfFinal(Exception error) {
        RefusedException refused = error instanceof RefusedException e ? e : null;
        // A rate limit (429), and a 401 while the auth token is being rotated (awaitsToken), are treated like an
        // outage, below. Any other refusal is handled here.
        if (refused != null && refused.status() != 429 && !cluster.awaitsToken(refused)) {
            // A subscription that has begun retries after a proxy's 404 (awaitsRoute). All other refusals end it.
            if (!begun() || !cluster.awaitsRoute(refused)) {
                throw refused;
            }
        } else if (!begun() && began.elapsedMs() >= route.patienceMs()) {
            if (refused != null) {
                throw refused;
            }
            throw new UnavailableException(route.what() + ": unavailable: " + causes.describe(error), causes.telling(error));
        }
    }

    private void closeStream() {
        EventStream current = stream;
        if (current != null) {
            current.close();
        }
    }

    void close() {
        closed = true;
        release();
    }

    /** Closes the stream, and stops the polls of the members. Unlike close, it doesn't mark the subscription as closed. */
    void release() {
        if (released.compareAndSet(false, true)) {
            cluster.members().unfollow();
        }
        closeStream();
    }
}
