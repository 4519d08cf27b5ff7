package fencepost.jdbc;

import fencepost.client.internal.shared.Carried;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Stream;

/**
 * The fences around a thread's work, outermost first. They are stored in the client's per-thread {@link Carried} value,
 * which the client passes on to the tasks that a lease wraps.
 *
 * @param unfenced whether the work runs in {@link FencedDataSource#unfenced}; if so, {@code fences} has only the fences
 * that were opened inside that call
 */
record Scopes(List<Fence> fences, boolean unfenced) {
    static final Scopes NONE = new Scopes(List.of(), false);
    static final Scopes UNFENCED = new Scopes(List.of(), true);

    /**
     * Returns the current thread's scopes. It first drops any abandoned fence: one that another thread has closed, and
     * whose lease is no longer current on this thread. That happens when a ShedLock lock is unlocked on another thread.
     */
    static Scopes current() {
        if (!(Carried.get() instanceof Scopes scopes)) {
            return NONE;
        }
        for (Fence fence : scopes.fences) {
            if (fence.isAbandoned()) {
                scopes.without(fence).install();
                return current();
            }
        }
        return scopes;
    }

    /** Makes these the scopes of the current thread. */
    void install() {
        Carried.set(equals(NONE) ? null : this);
    }

    Scopes with(Fence fence) {
        return new Scopes(Stream.concat(fences.stream(), Stream.of(fence)).toList(), unfenced);
    }

    Scopes without(Fence fence) {
        return new Scopes(fences.stream().filter(other -> other != fence).toList(), unfenced);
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
