package fencepost.shedlock;

import java.util.ArrayList;
import java.util.List;

/**
 * The locks that one thread has taken and not unlocked, oldest first.
 *
 * <p>Each lock has <i>fences</i>, which make the thread's SQL transactions check the lease's token. A lock
 * <i>expires</i> when its {@code lockAtMostFor} passes. Its fences then stay on the thread and refuse all statements,
 * because the job may still be running. Only statements inside a newer lock are allowed.
 *
 * <p>A lock <i>leaves the thread</i> when it is unlocked, or dropped here. Its fences then no longer apply.
 */
final class ThreadLocks {
    /**
     * How many expired locks a thread keeps. The rest are dropped, since one is enough to refuse the thread's
     * statements.
     */
    private static final int MAX_EXPIRED = 16;

    private final List<HeldLock> locks = new ArrayList<>();

    /** Adds a lock, which replaces an expired one of the same name. */
    void add(HeldLock lock) {
        List<HeldLock> expired = locks.stream().filter(old -> old.hasExpired() && !old.hasLeftThread()).toList();
        expired.stream().filter(old -> old.lease().name().equals(lock.lease().name())).forEach(HeldLock::leaveThread);
        expired.stream().skip(MAX_EXPIRED).forEach(HeldLock::leaveThread);
        locks.removeIf(HeldLock::hasLeftThread);
        locks.add(lock);
    }
}
