package fencepost.jdbc;

import fencepost.client.internal.shared.Carried;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Stream;

/**
 * The fences around a thread's work, outermost first. They are stored in the client's per-thread {@link Carried} value,
 * which the client passes on to the tasks that a lease wraps.
 *
 * @param unfencedCall the call of {@link FencedDataSource#unfenced} in which the work runs, or null; if there is one,
 * {@code fences} has only the fences that were opened inside that call
 */
record Scopes(List<Fence> fences, UnfencedCall unfencedCall) {
    static final Scopes NONE = new Scopes(List.of(), null);

    /**
     * One call of {@link FencedDataSource#unfenced}. The tasks that are wrapped in it share this object, so they all
     * see the call return.
     */
    static final class UnfencedCall {
        private final Scopes outer = current();
        private volatile boolean returned;

        /** Turns the current thread's fences off, until {@link #end} is called. */
        static UnfencedCall begin() {
            UnfencedCall call = new UnfencedCall();
            new Scopes(List.of(), call).install();
            return call;
        }

        void end() {
            returned = true;
            outer.install();
        }
    }

    /**
     * Returns the current thread's scopes. A wrapped task that has outlived its {@link UnfencedCall} first gets back the
     * fences around that call.
     *
     * <p>It also drops any abandoned fence: one that another thread has closed, and whose lease is no longer current on
     * this thread. That happens when a ShedLock lock is unlocked on another thread.
     */
    static Scopes current() {
        if (!(Carried.get() instanceof Scopes scopes)) {
            return NONE;
        }
        if (scopes.unfenced() && scopes.unfencedCall.returned) {
            Scopes outer = scopes.unfencedCall.outer;
            new Scopes(Stream.concat(outer.fences.stream(), scopes.fences.stream()).toList(), outer.unfencedCall).install();
            return current();
        }
        for (Fence fence : scopes.fences) {
            if (fence.isAbandoned()) {
                scopes.without(fence).install();
                return current();
            }
        }
        return scopes;
    }

    boolean unfenced() {
        return unfencedCall != null;
    }

    /** Makes these the scopes of the current thread. */
    void install() {
        Carried.set(equals(NONE) ? null : this);
    }

    Scopes with(Fence fence) {
        return new Scopes(Stream.concat(fences.stream(), Stream.of(fence)).toList(), unfencedCall);
    }

    Scopes without(Fence fence) {
        return new Scopes(fences.stream().filter(other -> other != fence).toList(), unfencedCall);
    }

    /**
     * Returns the fences that apply to one data source.
     *
     * <p>It leaves out superseded fences. If another thread closes a fence after its lease has ended, the fence stays
     * in this list, to refuse the job's statements. It is superseded while the innermost fence is one that the same
     * thread has opened since then.
     */
    List<Fence> on(FencedDataSource dataSource) {
        if (fences.isEmpty() || fences.size() == 1 && fences.get(0).dataSource() == dataSource) {
            // A fast path for the usual cases, since this method runs twice for each statement.
            return fences;
        }
        List<Fence> own = fences.stream().filter(fence -> fence.dataSource() == dataSource).toList();
        return own.stream().filter(fence -> !fence.isSupersededBy(own.get(own.size() - 1))).toList();
    }

    /**
     * Throws if one of the fences has ended. It first discards the connections on which that fence's job may have left
     * settings or locks, because the job can no longer clean them up.
     */
    static void check(List<Fence> fences) throws SQLException {
        for (Fence fence : fences) {
            RuntimeException ended = fence.ended();
            if (ended != null) {
                fence.discardConnections();
                throw SqlErrors.nonTransient(ended);
            }
        }
    }
}
