package fencepost.shedlock;

import java.util.ArrayList;
import java.util.List;

/**
 * The locks that one thread has taken and not unlocked, oldest first. An expired one keeps refusing the thread's statements
 * outside newer locks, because a job that runs for too long looks like one that has left its lock to expire.
 */
final class ThreadLocks {
    /** One expired lock is enough to refuse the thread, so further ones are forgotten. */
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
