package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Time;

/**
 * Closes the idle connections of the only node that answers, if it keeps answering with server errors. Its address may be
 * a TCP load balancer, where only a new connection reaches another backend.
 */
final class Reconnector {
    private static final long FIRST_AFTER_MS = 1000;
    private static final long AGAIN_AFTER_MS = 5000;

    private record Errors(Node node, long since, long patienceMs) { }

    /** It is null unless the latest answer was a server error. Another node's answer ends a node's run of errors. */
    private volatile Errors errors;

    void answered() {
        errors = null;
    }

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
