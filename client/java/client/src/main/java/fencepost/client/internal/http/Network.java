package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/**
 * What one client knows about its network path to the cluster.
 *
 * <p>When a request on a reused connection gets no answer, either the node is slow, or a NAT has dropped all the
 * client's connections. To tell which, the request asks for a <em>check</em>: a ping of another node on an idle
 * connection. If that ping is answered, the network works, and the idle connections to the other nodes can be kept. All
 * requests of the client share one check at a time (rule C25 in docs/reference/clients.md).
 */
public final class Network {
    private final Supplier<List<Node>> nodes;
    /** Keeps two threads from each starting a check. Starting a check doesn't block, so the lock is held only briefly. */
    private final ReentrantLock starting = new ReentrantLock();
    /**
     * When a check was last answered, on the monotonic clock; far in the past if none was. Each ping writes to the
     * AtomicLong that was here when the ping started. {@link #forgetCheck} installs a new one, so that the late answer
     * to an earlier ping has no effect.
     */
    private volatile AtomicLong checkedAt = new AtomicLong(-Time.FOREVER);
    private volatile boolean worked;

    public Network(Supplier<List<Node>> nodes) {
        this.nodes = nodes;
    }

    /** Returns all nodes except the given one, in round-robin order from the node that follows it. */
    List<Node> after(Node node) {
        List<Node> others = new ArrayList<>(nodes.get());
        // Rotate the given node to the front. If it is not in the list (index -1), the order stays as it is.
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

    /** Returns when a check was last answered, or a time far in the past if there is no such check. */
    long checkedAt() {
        return checkedAt.get();
    }

    /**
     * Discards the result of the last check. It is called when a call is answered, since the next timeout may have
     * another cause.
     */
    public void forgetCheck() {
        checkedAt = new AtomicLong(-Time.FOREVER);
    }

    /**
     * Starts a check, because a request to the node {@code silent} is getting no answer. It pings the next other node
     * that has an idle connection. It does nothing if a ping to any node is already in flight.
     */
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
        // The callback runs only if the node answers.
        node.pinger().pingIfConnected(() -> current.set(Time.now()));
    }
}
