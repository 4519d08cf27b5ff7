package fencepost.client.internal.read;

import fencepost.client.Event;
import fencepost.client.FencepostException;
import fencepost.client.RefusedException;
import fencepost.client.UnavailableException;
import fencepost.client.Watch;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Outage;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.time.Duration;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Implements {@link Watch}. It reads events from one node through an {@link EventStream}, and when that stream fails,
 * opens another at any node, which resumes at the same {@link Position}. The position records how far the watch has
 * read, and queues the pending events. The watcher has no thread of its own: it connects and reads only while the
 * program is asking for an event.
 */
final class Watcher implements Watch {
    /** The longest backoff before a new stream. */
    private static final long MAX_PAUSE_MS = 500;

    private final Cluster cluster;
    private final Request request;
    private final Position position;
    /** Counts consecutive failures, and logs a warning if no node can be reached for a while. */
    private final Outage outage;
    private final Stopwatch began = Stopwatch.start();
    private final AtomicBoolean closed = new AtomicBoolean();
    /** The open stream, or null between streams. It is volatile because any thread may close the watch. */
    private volatile EventStream stream;
    /** The node of the latest stream, or null if none could be picked. */
    private Node node;
    /** Whether any stream has delivered a message. From then on, the watch retries through outages without a time limit. */
    private boolean begun;
    /** How many streams have failed since one last made progress. */
    private int failures;
    /** How many of those streams were refused because the node no longer has the wanted events. */
    private int compactions;
    /** When the backoff after a failed stream ends, on the monotonic clock. */
    private long retryAt;
    /** The error that has ended the watch, or null. It is thrown once the program has taken the pending events. */
    private FencepostException end;

    private Watcher(Cluster cluster, Request request, Position position) {
        this.cluster = cluster;
        this.request = request;
        this.position = position;
        this.outage = new Outage(cluster, "a watch");
    }

    /** Starts a watch, and blocks until its first message has arrived. */
    static Watch open(Cluster cluster, Request request, Position position) {
        Watcher watcher = new Watcher(cluster, request, position);
        // Until close() calls unfollow, the client keeps its list of the cluster's members up to date.
        cluster.members().follow();
        try {
            while (!watcher.begun) {
                watcher.advance(Time.FOREVER);
            }
        } catch (RuntimeException e) {
            watcher.close();
            throw e;
        }
        return watcher;
    }

    @Override
    public Optional<Event> poll(Duration timeout) {
        return Optional.ofNullable(awaitEvent(Time.millis("the timeout", timeout, 0, Time.FOREVER)) ? position.pending().poll() : null);
    }

    @Override
    public Iterator<Event> iterator() {
        return new Iterator<>() {
            /** Whether hasNext has promised an event that next has not returned yet. */
            private boolean announced;

            @Override
            public boolean hasNext() {
                announced = announced || awaitEvent(Time.FOREVER);
                return announced;
            }

            @Override
            public Event next() {
                if (!hasNext()) {
                    throw new NoSuchElementException("the watch is closed");
                }
                announced = false;
                return position.pending().remove();
            }
        };
    }

    /** Waits until an event is pending. Returns false if the timeout passes first, or the watch or the client is closed. */
    private boolean awaitEvent(long timeoutMs) {
        long deadline = Time.now() + timeoutMs;
        do {
            if (cluster.closed() || closed.get()) {
                close();
                return false;
            }
            if (position.pending().isEmpty()) {
                advance(deadline - Time.now());
            }
        } while (position.pending().isEmpty() && Time.now() < deadline);
        return !position.pending().isEmpty();
    }

    /** Makes one step: it sleeps during a backoff, or else reads from the stream, after opening one if necessary. */
    private void advance(long timeoutMs) {
        // stopReason returns an exception if the thread is interrupted or the client is closed.
        RuntimeException stopped = end != null ? end : cluster.stopReason("watch");
        if (stopped != null) {
            throw stopped;
        }
        if (Time.now() < retryAt) {
            Threads.sleep(Math.min(timeoutMs, retryAt - Time.now()));
            return;
        }
        try {
            if (stream == null) {
                // Clear the node first, so that the previous one is not blamed if pick() throws.
                node = null;
                node = cluster.pool().pick();
                stream = new EventStream(cluster.credentials(), node, request, position, cluster.attemptMs(failures));
            }
            stream.read(timeoutMs);
            begun |= stream.messages() > 0;
        } catch (NetworkException | FencepostException e) {
            failed(e);
        }
    }

    /** Closes the failed stream, and either ends the watch or schedules a retry. */
    private void failed(Exception error) {
        long messages = stream == null ? 0 : stream.messages();
        closeStream();
        stream = null;
        if (closed.get()) {
            return;
        }
        if (messages > 0) {
            begun = true;
            outage.end();
        }
        // The first message only gives the position, so it takes a second one to show that the stream made progress.
        if (messages > 1) {
            failures = 0;
            compactions = 0;
        }
        end = finalError(error);
        failures++;
        retryAt = Time.now() + Time.backoffMs(failures, MAX_PAUSE_MS);
        if (end != null) {
            return;
        }
        outage.failed(error);
        NetworkException network = error instanceof NetworkException e ? e : null;
        // Count the failure against the node, so that the pool picks again, unless the cause is local to this process.
        // The second argument of failed says whether the node timed out.
        if (node != null && (network == null || !network.local())) {
            cluster.pool().failed(node, network != null && network.silent());
        }
    }

    /** Returns the exception with which this error ends the watch, or null if the watch should retry. */
    private FencepostException finalError(Exception error) {
        RefusedException refused = error instanceof RefusedException e ? e : null;
        if (refused != null && refused.code().equals(Optional.of("compacted"))) {
            // Nodes differ in how far back they keep events, so fail only after as many refusals as there are nodes.
            compactions++;
            return compactions >= cluster.pool().nodes().size() ? refused : null;
        }
        // A rate limit (429), and a 401 while the auth token is being rotated (awaitsToken), are treated like an
        // outage, below. Any other refusal is handled here.
        if (refused != null && refused.status() != 429 && !cluster.awaitsToken(refused)) {
            // A watch that has begun retries after a proxy's 404 (awaitsRoute). All other refusals end it.
            return begun && cluster.awaitsRoute(refused) ? null : refused;
        }
        // In an outage, a watch that has begun retries forever. Before its first message, it retries only within the
        // patience.
        if (begun || began.elapsedMs() < cluster.patienceMs()) {
            return null;
        }
        return refused != null ? refused : new UnavailableException("watch: unavailable: " + Log.describe(error), error);
    }

    private void closeStream() {
        EventStream current = stream;
        if (current != null) {
            current.close();
        }
    }

    @Override
    public void close() {
        if (closed.compareAndSet(false, true)) {
            cluster.members().unfollow();
        }
        closeStream();
    }
}
