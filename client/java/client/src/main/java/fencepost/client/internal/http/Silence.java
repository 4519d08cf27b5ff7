package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.util.List;

/**
 * The time in which a request on a reused connection has had no answer (C25). If the node is slow or hangs, the connections to the
 * other nodes are worth keeping. If a NAT has forgotten this connection, it has probably forgotten them all, and the next attempt
 * needs a new one. A ping tells the two apart.
 */
final class Silence {
    private final Node node;
    private final long limitMs;
    private final long began = Time.now();
    private boolean pinged;

    Silence(Node node, long limitMs) {
        this.node = node;
        this.limitMs = limitMs;
    }

    /** Pings the other nodes once, when the request has used half its time. */
    void pingOthersIfDue() {
        if (!pinged && Time.now() - began >= limitMs / 2) {
            pinged = true;
            unheardOthers().forEach(other -> other.pinger().pingIfConnected());
        }
    }

    /** Closes the idle connections of the silent node, and of each node that has not answered meanwhile. */
    void closeUnproven() {
        node.closeIdleConnections();
        unheardOthers().forEach(Node::closeIdleConnections);
    }

    private List<Node> unheardOthers() {
        return node.allNodes().stream().filter(other -> other != node && other.heardAt() <= began).toList();
    }
}
