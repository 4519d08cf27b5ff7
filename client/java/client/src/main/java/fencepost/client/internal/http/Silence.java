package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;

/**
 * The time in which a request on a reused connection has had no answer (C25). If the node is slow or hangs, the connections to the
 * other nodes are worth keeping. If a NAT has forgotten this connection, it has probably forgotten them all, and the next attempt
 * needs a new one. A ping tells the two apart.
 */
final class Silence {
    /** For how many timeouts an answered check counts, unless a call is answered first. So retries need no further ping. */
    private static final int CHECK_TIMEOUTS = 4;

    private final Node node;
    private final long limitMs;
    private final long began = Time.now();
    private boolean checked;

    Silence(Node node, long limitMs) {
        this.node = node;
        this.limitMs = limitMs;
    }

    /** Checks the network once, when the request has used half its time, unless it is known to work. */
    void checkIfDue() {
        if (checked || Time.now() - began < limitMs / 2) {
            return;
        }
        checked = true;
        if (!networkWorks()) {
            node.network().check(node);
        }
    }

    /** Closes the idle connections of the silent node, and all others unless the network is known to work. */
    void closeUnproven() {
        node.closeIdleConnections();
        if (!networkWorks()) {
            node.network().after(node).forEach(Node::closeIdleConnections);
        }
    }

    /**
     * Returns whether a recent check still counts, or another node has answered in the second half of the time.
     * An earlier answer may have passed the NAT just before it forgot.
     */
    private boolean networkWorks() {
        Network network = node.network();
        boolean checkCounts = Time.now() - network.checkedAt() < CHECK_TIMEOUTS * limitMs;
        return checkCounts || network.after(node).stream().anyMatch(other -> other.heardAt() >= began + limitMs / 2);
    }
}
