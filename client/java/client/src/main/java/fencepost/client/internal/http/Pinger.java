package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Pings one node in the background with GET /livez, one ping at a time. Pings have two uses: they open and keep alive a
 * spare connection for a failover ({@code Warmer}), and they test whether idle connections still work
 * ({@link Network}). A ping that fails closes only its own connection.
 */
public final class Pinger {
    /** The timeout of a ping. */
    private static final long LIMIT_MS = 8000;
    /**
     * The range of the random interval between pings. Even the longest is shorter than the idle timeout of a
     * connection.
     */
    private static final long MIN_PAUSE_MS = 15_000;
    private static final long MAX_PAUSE_MS = 45_000;
    /**
     * A node to which the client has no connection is pinged without waiting for the interval, until this many pings in
     * a row have failed. The reason is a rolling restart: the node that has just restarted is soon needed, when the
     * next one stops.
     */
    private static final int QUICK_PINGS = 3;
    private static final Request PING = Request.of("GET", "/livez").purpose(Purpose.CHECK);

    private final Node node;
    private final AtomicBoolean running = new AtomicBoolean();
    private volatile long dueAt;
    private final AtomicInteger failedInARow = new AtomicInteger();

    Pinger(Node node) {
        this.node = node;
    }

    /** Returns when the next ping is due, by {@link Time#now}. The first is due immediately. */
    public long dueAt() {
        return dueAt;
    }

    /** Returns whether the node needs a ping now, to open a spare connection or to keep it alive. */
    public boolean due() {
        // No ping may be in flight. Then one is needed if its time has come, or if the node has no connection and fewer
        // than QUICK_PINGS pings in a row have failed.
        return !running() && (dueAt <= Time.now() || !node.connected() && failedInARow.get() < QUICK_PINGS);
    }

    public boolean running() {
        return running.get();
    }

    /** Schedules the next ping one random interval from now. Every answer from the node does that. */
    void postpone() {
        dueAt = Time.now() + ThreadLocalRandom.current().nextLong(MIN_PAUSE_MS, MAX_PAUSE_MS);
    }

    /** Pings on an idle connection, or else on a new one. */
    public void ping() {
        if (!running.compareAndSet(false, true)) {
            return;
        }
        postpone();
        try {
            // With FOREVER, an unanswered ping does not make the client close other connections. awaitAnswer applies
            // the timeout.
            finish(node.send(PING, Time.FOREVER), () -> { });
        } catch (NetworkException noDescriptor) {
            running.set(false);
        }
    }

    /** Pings only if there is an idle connection, and calls onAnswer if the node answers. */
    void pingIfConnected(Runnable onAnswer) {
        if (!running.compareAndSet(false, true)) {
            return;
        }
        Connection idle = node.takeIdle(Purpose.CHECK);
        if (idle == null) {
            running.set(false);
            return;
        }
        finish(Exchange.beginOn(idle, node, PING), onAnswer);
    }

    /** Waits for the ping's answer in the background, and then allows the next ping. */
    private void finish(Exchange ping, Runnable onAnswer) {
        // The second argument of start cancels the ping, if the node has too many background tasks or the client is
        // closed.
        node.background().start(() -> awaitAnswer(ping, onAnswer), ping::close).whenComplete((done, failure) -> running.set(false));
    }

    private void awaitAnswer(Exchange ping, Runnable onAnswer) {
        boolean failed;
        try (ping) {
            failed = ping.await(LIMIT_MS) == null;
        } catch (NetworkException e) {
            failed = true;
        }
        if (failed) {
            failedInARow.incrementAndGet();
        } else {
            failedInARow.set(0);
            onAnswer.run();
        }
    }
}
