package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Time;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Remembers which nodes have left a call unanswered, so that their watches and mirrors can move once another node has
 * answered it (rule C13 in docs/reference/clients.md). A timeout alone moves nothing: the whole cluster may be slow,
 * and new connections would make it slower (C25).
 */
final class Unanswered {
    /** The call's first attempt that timed out, at each node. Another thread may clear it. */
    private final Map<Node, Attempt> attempts = new ConcurrentHashMap<>();

    void timedOut(Attempt attempt) {
        attempts.putIfAbsent(attempt.node(), attempt);
    }

    /** Takes the attempt that the cluster has decided, and marks the nodes that it has overtaken. */
    void answered(Attempt winner) {
        for (Attempt attempt : attempts.values()) {
            long ageMs = attempt.sent().elapsedMs();
            // A node that was asked after the winner has had less time, so it may be just as fast.
            if (attempt.node() != winner.node() && ageMs > winner.sent().elapsedMs()) {
                attempt.node().noteOvertaken(Time.now() - ageMs);
            }
        }
        clear();
    }

    void clear() {
        attempts.clear();
    }
}
