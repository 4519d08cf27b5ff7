package fencepost.client.internal.lease;

import fencepost.client.Lease;
import fencepost.client.Work;
import fencepost.client.internal.shared.Carried;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;

/**
 * Records that a thread is running under a lease, for {@link Lease#current}. The scopes of a thread form a stack, a
 * linked list from the innermost to the outermost. New threads don't inherit it, because a pool's threads would keep
 * the lease after the work has ended.
 *
 * <p>The JDBC module can <em>fence</em> a thread's SQL transactions: it has the database check the lease's token in
 * each of them. It keeps its state for that in the thread-local value {@link Carried}, and not in a Scope.
 */
public final class Scope implements Lease.Binding {
    private static final ThreadLocal<Scope> INNERMOST = new ThreadLocal<>();

    private final HeldLease lease;
    /** The enclosing scope, or null. Only the scope's own thread uses this field. */
    private Scope outer;
    /**
     * True if this thread holds the lease itself. It is false in a task from {@code Lease.wrap}, which runs
     * concurrently with the holder's thread.
     */
    private final boolean owner;
    private volatile boolean closed;

    private Scope(HeldLease lease, Scope outer, boolean owner) {
        this.lease = lease;
        this.outer = outer;
        this.owner = owner;
    }

    /** Pushes a new scope onto this thread's stack. The caller must close it. */
    static Scope enter(HeldLease lease, boolean owner) {
        Scope scope = new Scope(lease, top(), owner);
        INNERMOST.set(scope);
        return scope;
    }

    @Override
    public void close() {
        closed = true;
        // Scopes from Lease.bind may be closed in any order, so unlink closed scopes from the whole stack, not only
        // from its top.
        for (Scope scope = top(); scope != null; scope = scope.outer) {
            scope.outer = skipClosed(scope.outer);
        }
    }

    /**
     * Returns this thread's innermost open scope, or null. It first pops closed scopes, which another thread may have
     * closed.
     */
    private static Scope top() {
        Scope scope = skipClosed(INNERMOST.get());
        INNERMOST.set(scope);
        return scope;
    }

    private static Scope skipClosed(Scope first) {
        Scope scope = first;
        while (scope != null && scope.closed) {
            scope = scope.outer;
        }
        return scope;
    }

    public static Optional<Lease> innermost() {
        Scope scope = top();
        return scope == null ? Optional.empty() : Optional.of(scope.lease);
    }

    /** Returns the leases under which this thread is running, the outermost first. */
    public static List<Lease> all() {
        Deque<Lease> leases = new ArrayDeque<>();
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            leases.push(scope.lease);
        }
        return leases.stream().distinct().toList();
    }

    /**
     * Returns the innermost matching lease that this thread holds itself, and not through a wrapped task. It is null if
     * there is none.
     */
    static HeldLease owned(Predicate<HeldLease> wanted) {
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.owner && wanted.test(scope.lease)) {
                return scope.lease;
            }
        }
        return null;
    }

    /**
     * Records, in each lease that this thread holds itself, that its work fences SQL transactions. From then on,
     * {@code Lease.wrap} throws on a thread that is unrelated to that work, because the wrapped task would run
     * unfenced.
     */
    public static void markFenced() {
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.owner) {
                scope.lease.markFenced();
            }
        }
    }

    /**
     * Returns the tokens with which this thread holds the named lease. They come from its scopes, and from the
     * environment if this process was started by {@code fencepost lock}.
     */
    static List<Long> tokensOf(String name) {
        List<Long> tokens = new ArrayList<>();
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.lease.name().equals(name) && scope.lease.isHeld()) {
                tokens.add(scope.lease.token());
            }
        }
        // "fencepost lock" passes its lease and token in these variables. A number of up to 18 digits fits a long.
        if (name.equals(System.getenv("FENCEPOST_LEASE")) && String.valueOf(System.getenv("FENCEPOST_TOKEN")).matches("\\d{1,18}")) {
            tokens.add(Long.valueOf(System.getenv("FENCEPOST_TOKEN")));
        }
        return tokens;
    }

    /**
     * Runs a task from {@code Lease.wrap} under the lease, with {@code carried}, the SQL fencing state of the thread
     * that wrapped it.
     */
    static <T, E extends Throwable> T runWrapped(HeldLease lease, Object carried, Work<T, E> task) throws E {
        Object before = Carried.get();
        Carried.set(carried);
        // false: the task's thread does not hold the lease itself.
        Scope scope = enter(lease, false);
        try {
            return task.call(lease);
        } finally {
            scope.close();
            Carried.set(before);
        }
    }
}
