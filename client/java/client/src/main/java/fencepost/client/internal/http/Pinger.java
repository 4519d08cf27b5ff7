package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** Pings one node in the background, one ping at a time. A ping that fails closes only its own connection. */
public final class Pinger {
    private static final long LIMIT_MS = 8000;
    /** An idle connection outlives the longest pause. */
    private static final long MIN_PAUSE_MS = 15_000;
    private static final long MAX_PAUSE_MS = 45_000;
    /** A node without a connection needs no pause until so many pings have failed. In a rolling restart, it is soon needed again. */
    private static final int QUICK_PINGS = 3;
    private static final Request PING = Request.of("GET", "/livez").purpose(Purpose.CHECK);

    private final Node node;
    private final AtomicBoolean running = new AtomicBoolean();
    private volatile long dueAt;
    private final AtomicInteger failedInARow = new AtomicInteger();

    Pinger(Node node) {
        this.node = node;
    }

    /** Returns when a warm connection needs its next ping. The first is due at once. */
    public long dueAt() {
        return dueAt;
    }

    /** Returns whether a spare node needs a ping now. */
    public boolean due() {
        return !running() && (dueAt <= Time.now() || !node.connected() && failedInARow.get() < QUICK_PINGS);
    }

    public boolean running() {
        return running.get();
    }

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
            finish(node.send(PING, Time.FOREVER), () -> { });
        } catch (NetworkException noDescriptor) {
            running.set(false);
        }
    }

    /** Pings on an idle connection, if there is one. */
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

    private void finish(Exchange ping, Runnable onAnswer) {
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
