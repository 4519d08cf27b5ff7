package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import fencepost.client.MirrorView;
import fencepost.client.RefusedException;
import fencepost.client.internal.cluster.Pool;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Folds a mirror's streams into views (rule C27 in docs/reference/clients.md). A stream consists of <em>steps</em>.
 * Each has any number of events "changes", and ends at a message with an id, which is its index. Only at the end of a
 * step is the copy a state that the cluster has had.
 *
 * <p>One thread passes the messages, and another takes the views. Making a view copies two maps, so that is done only
 * when the program asks for one, and a slow program doesn't pay for the states that it skips.
 */
final class Replica implements Subscriber {
    private final Pool pool;
    /** Is called when there is a new view, unless the previous one has not been taken yet. */
    private final Runnable onNewView;
    /** The current stream's copy, or null. It becomes {@code shown} at the end of a step, unless it is behind that. */
    private Copy working;
    /** The parts of the unfinished step, while {@code working} is {@code shown} and so can't take them yet. */
    private final List<Changes> pending = new ArrayList<>();
    /** How many steps have ended, including heartbeats. */
    private long steps;
    /** The nodes that have no route for mirrors, by their latest answer. */
    private final Set<Node> oldNodes = new HashSet<>();

    /**
     * The copy from which views are made, or null. It never has a part of a step. This copy and the fields below change
     * only under this object's monitor.
     */
    private Copy shown;
    private boolean current;
    private volatile boolean hasNewView;

    Replica(Pool pool, Runnable onNewView) {
        this.pool = pool;
        this.onNewView = onNewView;
    }

    boolean hasNewView() {
        return hasNewView;
    }

    /** Returns the newest view. Call it only after {@link #hasNewView} has returned true. */
    synchronized MirrorView takeView() {
        hasNewView = false;
        return shown.view(current);
    }

    @Override
    public long messages() {
        return steps;
    }

    @Override
    public boolean canReconnect() {
        return true;
    }

    @Override
    public Request resume(Request request) {
        return request;
    }

    @Override
    public void take(String name, String id, String data) {
        if ("refused".equals(name)) {
            throw refusal(parse(data));
        }
        if (id != null && !id.matches("\\d{1,18}")) {
            throw new FencepostException("the stream is not fencepost's");
        }
        if ("changes".equals(name)) {
            fold(Changes.of(parse(data)));
        }
        if (id != null && working != null) {
            endStep(Long.parseLong(id));
        }
    }

    private static Document parse(String data) {
        Document document = data == null ? Document.EMPTY : Document.parse(data);
        // Only malformed JSON gives this very instance. "{}" gives an equal one.
        if (document == Document.EMPTY) {
            throw new FencepostException("the stream is not fencepost's");
        }
        return document;
    }

    private static RefusedException refusal(Document problem) {
        String code = problem.text("code");
        String detail = problem.text(problem.has("detail") ? "detail" : "title");
        return new RefusedException("mirror: " + code + ": " + detail, (int) problem.number("status"), code);
    }

    private void fold(Changes changes) {
        if (changes.resetTo() != null) {
            working = new Copy(changes.resetTo());
            pending.clear();
        }
        if (working == null) {
            throw new FencepostException("the stream is not fencepost's: it does not begin with a reset");
        }
        if (working == shown) {
            pending.add(changes);
        } else {
            working.apply(changes);
        }
    }

    private void endStep(long index) {
        steps++;
        oldNodes.clear();
        boolean heartbeat = working == shown && pending.isEmpty();
        // After a reconnection, the node may be behind the former one. A later step or heartbeat shows its copy.
        boolean behind = shown != null && shown.clusterId().equals(working.clusterId()) && index < shown.index();
        if (heartbeat || behind) {
            return;
        }
        announce(() -> {
            pending.forEach(working::apply);
            working.setIndex(index);
            shown = working;
            current = true;
        });
        pending.clear();
    }

    /** Makes a change that the next view shows. */
    private void announce(Runnable change) {
        boolean announced;
        synchronized (this) {
            change.run();
            announced = hasNewView;
            hasNewView = true;
        }
        if (!announced) {
            onNewView.run();
        }
    }

    @Override
    public Retry failed(Exception error, Node node) {
        working = null;
        pending.clear();
        if (current) {
            announce(() -> current = false);
        }
        // A node's own 404 has a code, and a proxy's has none.
        if (error instanceof RefusedException refused && refused.status() == 404 && refused.code().isPresent()) {
            return foundOld(node);
        }
        oldNodes.remove(node);
        return Retry.UNDECIDED;
    }

    /** Records that a node has no route for mirrors. It throws if that holds for all nodes. */
    private Retry foundOld(Node node) {
        boolean isNew = oldNodes.add(node);
        // An endpoint without an address counts as down, and may lead to a newer node.
        if (pool.allResolved() && oldNodes.containsAll(pool.nodes())) {
            throw new RefusedException("mirror: not_found: no node serves mirrors: upgrade the nodes to 0.14.0 or later", 404, "not_found");
        }
        return isNew ? Retry.NOW : Retry.AFTER_BACKOFF;
    }
}
