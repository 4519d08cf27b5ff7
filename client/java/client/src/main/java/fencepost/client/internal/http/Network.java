package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/** Checks whether a client's idle connections still work, with one ping at a time for all its requests (C25). */
public final class Network {
    private final Supplier<List<Node>> nodes;
    /** Keeps two threads from each starting a check. Starting one doesn't block. */
    private final ReentrantLock starting = new ReentrantLock();
    /** Is replaced when a call is answered, so that a late answer to its check counts for no other call. */
    private volatile AtomicLong checkedAt = new AtomicLong(-Time.FOREVER);
    private volatile boolean worked;

    public Network(Supplier<List<Node>> nodes) {
        this.nodes = nodes;
    }

    /** Returns the other nodes, beginning with the one that follows this one. */
    List<Node> after(Node node) {
        List<Node> others = new ArrayList<>(nodes.get());
        Collections.rotate(others, -Math.max(0, others.indexOf(node)));
        others.remove(node);
        return others;
    }

    /** Returns whether a node, and not just a proxy, has ever answered. */
    public boolean hasWorked() {
        return worked;
    }

    void noteWorked() {
        worked = true;
    }

    /** Returns when a check was last answered. */
    long checkedAt() {
        return checkedAt.get();
    }

    /** Ends what the last check has shown, since the next silence may have another cause. */
    public void forgetCheck() {
        checkedAt = new AtomicLong(-Time.FOREVER);
    }

    /** Pings the next node that has an idle connection, unless a ping is under way. */
    void check(Node silent) {
        starting.lock();
        try {
            if (nodes.get().stream().noneMatch(node -> node.pinger().running())) {
                after(silent).stream().filter(Node::hasIdle).findFirst().ifPresent(this::ping);
            }
        } finally {
            starting.unlock();
        }
    }

    private void ping(Node node) {
        AtomicLong current = checkedAt;
        node.pinger().pingIfConnected(() -> current.set(Time.now()));
    }
}
