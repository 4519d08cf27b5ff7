package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Time;

/**
 * Forces a new connection if one node keeps answering with server errors, and no other node answers in between. That
 * node's address may be a TCP load balancer, where only a new connection can reach another backend.
 */
final class Reconnector {
    /** How long the errors must last before the idle connections are closed: the first time, and each later time. */
    private static final long FIRST_AFTER_MS = 1000;
    private static final long AGAIN_AFTER_MS = 5000;

    /**
     * A run of consecutive server errors from one node.
     *
     * @param since when the run began, or when it last caused the idle connections to be closed
     * @param patienceMs how long after {@code since} a further error closes them; unrelated to the client's patience
     */
    private record Errors(Node node, long since, long patienceMs) { }

    /** The current run of errors, or null if there is none. An answer from another node ends the run. */
    private volatile Errors errors;

    /** Ends the run of errors, because a node has answered with a success or a definite refusal. */
    void answered() {
        errors = null;
    }

    /** Records a 5xx answer from the node, and closes the node's idle connections if its errors have lasted long enough. */
    void serverError(Node node) {
        Errors run = errors;
        long now = Time.now();
        if (run == null || run.node != node) {
            errors = new Errors(node, now, FIRST_AFTER_MS);
        } else if (now - run.since >= run.patienceMs) {
            errors = new Errors(node, now, AGAIN_AFTER_MS);
            node.closeIdleConnections();
        }
    }
}
