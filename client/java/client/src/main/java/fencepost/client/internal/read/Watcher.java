package fencepost.client.internal.read;

import fencepost.client.Event;
import fencepost.client.Watch;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.runtime.Time;
import java.time.Duration;
import java.util.Iterator;
import java.util.Optional;

/**
 * Implements {@link Watch}. Its {@link Subscription} opens one stream after another, each of which resumes at the same
 * {@link Position}. The position records how far the watch has read, and queues the pending events. The watcher has no
 * thread of its own: it connects and reads only while the program is asking for an event.
 */
final class Watcher implements Watch {
    private final Subscription subscription;
    private final Position position;

    private Watcher(Subscription subscription, Position position) {
        this.subscription = subscription;
        this.position = position;
    }

    /** Starts a watch, and blocks until its first message has arrived. */
    static Watch open(Cluster cluster, Route route, Position position) {
        Subscription subscription = new Subscription(cluster, route, position);
        try {
            while (!subscription.begun()) {
                subscription.advance(Time.FOREVER);
            }
        } catch (RuntimeException e) {
            subscription.close();
            throw e;
        }
        return new Watcher(subscription, position);
    }

    @Override
    public Optional<Event> poll(Duration timeout) {
        return Optional.ofNullable(awaitEvent(Time.millis("the timeout", timeout, 0, Time.FOREVER)) ? position.pending().poll() : null);
    }

    @Override
    public Iterator<Event> iterator() {
        return new PollingIterator<>("watch", () -> awaitEvent(Time.FOREVER), position.pending()::remove);
    }

    /** Waits until an event is pending. Returns false if the timeout passes first, or the watch or the client is closed. */
    private boolean awaitEvent(long timeoutMs) {
        long deadline = Time.now() + timeoutMs;
        do {
            if (subscription.closed()) {
                close();
                return false;
            }
            if (position.pending().isEmpty()) {
                subscription.advance(deadline - Time.now());
            }
        } while (position.pending().isEmpty() && Time.now() < deadline);
        return !position.pending().isEmpty();
    }

    @Override
    public void close() {
        subscription.close();
    }
}
