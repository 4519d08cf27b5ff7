package fencepost.shedlock;

import fencepost.jdbc.FencedDataSource;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * A lock of the former provider: the ShedLock provider that the application used before fencepost. During a migration,
 * each job takes that lock as well as its lease.
 *
 * <p>The former provider often keeps its locks in the job's database, where the job's fence refuses all statements once
 * the lease is lost. Unlocking must still work then, so all calls of that provider run outside the fence.
 *
 * @param lock null if there is no former provider
 */
record FormerLock(SimpleLock lock) {
    /**
     * Wraps the provider that fencepost replaces. If that is null, locking always succeeds, with a lock that does
     * nothing.
     */
    record Provider(LockProvider provider) {
        Optional<FormerLock> lock(LockConfiguration configuration) {
            if (provider == null) {
                return Optional.of(new FormerLock(null));
            }
            return FencedDataSource.callUnfenced(() -> provider.lock(configuration)).map(FormerLock::new);
        }
    }

    Optional<FormerLock> extend(LockConfiguration configuration) {
        if (lock == null) {
            return Optional.of(this);
        }
        return FencedDataSource.callUnfenced(() -> lock.extend(configuration.getLockAtMostFor(), configuration.getLockAtLeastFor()))
                .map(FormerLock::new);
    }

    /** Unlocks the lock. A failure is only logged, because an exception from here would hide the job's own exception. */
    void unlock() {
        if (lock == null) {
            return;
        }
        try {
            FencedDataSource.runUnfenced(lock::unlock);
        } catch (RuntimeException e) {
            System.getLogger(FencepostLockProvider.class.getName())
                    .log(System.Logger.Level.WARNING, "unlocking the former provider's lock failed; it ends after lockAtMostFor", e);
        }
    }
}
