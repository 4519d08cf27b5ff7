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

/** Follows one stream after another, at any node. It has no thread: it reads while the program asks for an event. */
final class Watcher implements Watch {
    private static final long MAX_PAUSE_MS = 500;

    private final Cluster cluster;
    private final Request request;
    private final Position position;
    private final Outage outage;
    private final Stopwatch began = Stopwatch.start();
    private final AtomicBoolean closed = new AtomicBoolean();
    private volatile EventStream stream;
    private Node node;
    private boolean begun;
    private int failures;
    private int compactions;
    private long retryAt;
    /** What has ended the watch. It is thrown after the pending events. */
    private FencepostException end;

    private Watcher(Cluster cluster, Request request, Position position) {
        this.cluster = cluster;
        this.request = request;
        this.position = position;
        this.outage = new Outage(cluster, "a watch");
    }

    static Watch open(Cluster cluster, Request request, Position position) {
        Watcher watcher = new Watcher(cluster, request, position);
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

    /** Makes one step: it pauses, connects or reads. */
    private void advance(long timeoutMs) {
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
        if (messages > 1) { // it got beyond its first id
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
        if (node != null && (network == null || !network.local())) {
            cluster.pool().failed(node, network != null && network.silent());
        }
    }

    /** Returns null if the watch goes on. */
    private FencepostException finalError(Exception error) {
        RefusedException refused = error instanceof RefusedException e ? e : null;
        if (refused != null && refused.code().equals(Optional.of("compacted"))) {
            compactions++; // nodes keep events from different indexes on, so each is asked
            return compactions >= cluster.pool().nodes().size() ? refused : null;
        }
        if (refused != null && refused.status() != 429 && !cluster.awaitsToken(refused)) {
            return begun && cluster.awaitsRoute(refused) ? null : refused;
        }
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
