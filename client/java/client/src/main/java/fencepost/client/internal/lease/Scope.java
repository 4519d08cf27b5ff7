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

/** A lease under which a thread is running. Other threads never inherit it, since a pool's threads would keep it. */
public final class Scope implements Lease.Binding {
    private static final ThreadLocal<Scope> INNERMOST = new ThreadLocal<>();

    private final HeldLease lease;
    /** Only the scope's own thread uses this. */
    private Scope outer;
    /** It is false in a wrapped task, which runs beside the holder's own thread. */
    private final boolean owner;
    private volatile boolean closed;

    private Scope(HeldLease lease, Scope outer, boolean owner) {
        this.lease = lease;
        this.outer = outer;
        this.owner = owner;
    }

    static Scope enter(HeldLease lease, boolean owner) {
        Scope scope = new Scope(lease, top(), owner);
        INNERMOST.set(scope);
        return scope;
    }

    @Override
    public void close() {
        closed = true;
        // Bindings may end in any order, so the closed one may lie below others.
        for (Scope scope = top(); scope != null; scope = scope.outer) {
            scope.outer = skipClosed(scope.outer);
        }
    }

    /** Returns the innermost open scope of this thread, or null. It drops closed ones, which another thread may have closed. */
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

    public static List<Lease> all() {
        Deque<Lease> leases = new ArrayDeque<>();
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            leases.push(scope.lease);
        }
        return leases.stream().distinct().toList();
    }

    /** Returns a lease that this thread holds itself, or null. */
    static HeldLease owned(Predicate<HeldLease> wanted) {
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.owner && wanted.test(scope.lease)) {
                return scope.lease;
            }
        }
        return null;
    }

    /** Notes that the leases which this thread holds itself have a fence, which only this thread can hand on. */
    public static void markFenced() {
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.owner) {
                scope.lease.markFenced();
            }
        }
    }

    /** Returns the tokens under which this thread holds a lease: in its work, or as the command of `fencepost lock`. */
    static List<Long> tokensOf(String name) {
        List<Long> tokens = new ArrayList<>();
        for (Scope scope = top(); scope != null; scope = skipClosed(scope.outer)) {
            if (scope.lease.name().equals(name) && scope.lease.isHeld()) {
                tokens.add(scope.lease.token());
            }
        }
        if (name.equals(System.getenv("FENCEPOST_LEASE")) && String.valueOf(System.getenv("FENCEPOST_TOKEN")).matches("\\d{1,18}")) {
            tokens.add(Long.valueOf(System.getenv("FENCEPOST_TOKEN")));
        }
        return tokens;
    }

    static <T, E extends Throwable> T runWrapped(HeldLease lease, Object carried, Work<T, E> task) throws E {
        Object before = Carried.get();
        Carried.set(carried);
        Scope scope = enter(lease, false);
        try {
            return task.call(lease);
        } finally {
            scope.close();
            Carried.set(before);
        }
    }
}
