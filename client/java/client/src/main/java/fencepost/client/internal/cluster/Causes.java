package fencepost.client.internal.cluster;

import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.List;

/**
 * Keeps the latest failure of each node, and chooses what a message says about them (rule C28 in
 * docs/reference/clients.md). The last attempt often tells least: it may have gone to a node that is down, while
 * another one has explained that there is no leader. This class is thread-safe.
 */
public final class Causes {
    /** Limits how many nodes a message names. */
    private static final int MAX_NODES = 8;
    /** For how long a failure counts. A node that has left the cluster would otherwise be named for ever. */
    private static final long MAX_AGE_MS = 60_000;

    /** How much a failure tells, from least to most. A SYMPTOM is, for example, a proxy's answer or a bad certificate. */
    private enum Kind { NO_CONNECTION, NO_ANSWER, SYMPTOM, ANSWER }

    /** A node's failure, which has ended at the time {@code ended}. The node is null if none had an address. */
    private record Cause(Node node, Kind kind, Exception error, long ended) { }

    /** Oldest first. */
    private final List<Cause> causes = new ArrayList<>();

    /**
     * Records a failure, which outdates the node's earlier one. An attempt that the caller has stopped tells nothing,
     * and is ignored.
     *
     * @param tookMs how long ago the attempt began
     */
    public synchronized void add(Node node, Exception error, long tookMs) {
        if (error instanceof NetworkException e && e.local() && e.getCause() == null) {
            return;
        }
        Cause added = new Cause(node, kindOf(error), error, Time.now());
        long began = added.ended - tookMs;
        // Attempts can overlap. If a slow node has answered an earlier one meanwhile, it is not silent.
        if (causes.stream().anyMatch(old -> old.node == node && old.ended > began && old.kind.compareTo(added.kind) > 0)) {
            return;
        }
        causes.removeIf(old -> old.node == node || old.node == null || added.ended - old.ended > MAX_AGE_MS);
        causes.add(added);
        if (causes.size() > MAX_NODES) {
            causes.removeFirst();
        }
    }

    private static Kind kindOf(Exception error) {
        return switch (error) {
            case NodeError _ -> Kind.ANSWER;
            case Refusal refusal when refusal.problem().has("code") -> Kind.ANSWER;
            case NetworkException e when e.kind() == NetworkException.Kind.UNREACHABLE -> Kind.NO_CONNECTION;
            case NetworkException e when e.silent() || e.sent() -> Kind.NO_ANSWER;
            default -> Kind.SYMPTOM;
        };
    }

    /** Forgets all failures. Call it when a node has worked. */
    public synchronized void clear() {
        causes.clear();
    }

    /** Returns the most telling error, and of equal ones the newest. It returns {@code last} if there is none. */
    public synchronized Exception telling(Exception last) {
        return causes.stream().reduce((best, next) -> next.kind.compareTo(best.kind) >= 0 ? next : best).map(Cause::error).orElse(last);
    }

    /** Returns the message of the {@link #telling} error, followed by the other nodes that have not answered. */
    public synchronized String describe(Exception last) {
        Exception telling = telling(last);
        List<String> unanswered = causes.stream()
                .filter(cause -> cause.error != telling && cause.kind.compareTo(Kind.NO_ANSWER) <= 0)
                .map(cause -> String.valueOf(cause.node))
                .sorted()
                .toList();
        return Log.describe(telling) + (unanswered.isEmpty() ? "" : "; no answer from " + String.join(", ", unanswered));
    }
}
