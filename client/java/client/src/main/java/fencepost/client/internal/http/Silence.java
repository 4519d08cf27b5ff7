package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;

/**
 * Decides which idle connections to close when a request on a reused connection gets no answer (rule C25 in
 * docs/reference/clients.md). Each such request has its own instance.
 *
 * <p>The silence has two possible causes. If the node is slow or hangs, the connections to the other nodes are worth
 * keeping. If a NAT has dropped this connection, it has probably dropped them all, and the next attempt needs a new
 * one. A <em>check</em> tells the two apart: {@link Network} pings another node on an idle connection.
 */
final class Silence {
    /**
     * A successful check stays valid for this many times limitMs, so that retries need no further ping. {@link Network}
     * forgets it earlier if a call is answered.
     */
    private static final int CHECK_TIMEOUTS = 4;

    private final Node node;
    /** The timeout of the request. */
    private final long limitMs;
    private final long began = Time.now();
    private boolean checked;

    Silence(Node node, long limitMs) {
        this.node = node;
        this.limitMs = limitMs;
    }

    /** Starts one check when half of the request's timeout has passed, unless the network is already known to work. */
    void checkIfDue() {
        if (checked || Time.now() - began < limitMs / 2) {
            return;
        }
        checked = true;
        if (!networkWorks()) {
            node.network().check(node);
        }
    }

    /**
     * Closes the idle connections to the unresponsive node, and also those to all other nodes unless the network is
     * known to work.
     */
    void closeUnproven() {
        node.closeIdleConnections();
        if (!networkWorks()) {
            // after(node) returns all the other nodes.
            node.network().after(node).forEach(Node::closeIdleConnections);
        }
    }

    /**
     * Returns whether the network is known to work: a recent check has succeeded, or another node has answered in the
     * second half of this request's timeout or later. An earlier answer proves nothing, because the NAT may have
     * dropped the connections just after it.
     */
    private boolean networkWorks() {
        Network network = node.network();
        // checkedAt() is when a check last succeeded, and heardAt() is when a node last answered.
        boolean checkCounts = Time.now() - network.checkedAt() < CHECK_TIMEOUTS * limitMs;
        return checkCounts || network.after(node).stream().anyMatch(other -> other.heardAt() >= began + limitMs / 2);
    }
}
