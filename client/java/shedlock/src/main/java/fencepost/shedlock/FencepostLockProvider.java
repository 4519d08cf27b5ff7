package fencepost.shedlock;

import fencepost.client.Fencepost;
import fencepost.client.FencepostException;
import fencepost.client.Lease;
import fencepost.client.LeaseRequest;
import fencepost.jdbc.FencedDataSource;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * A ShedLock provider that holds each lock as a lease of the same name. With Spring Boot, the starter creates it.
 *
 * <p>From {@code lock} to {@code unlock}, the lease is renewed, it is {@link Lease#current()} on the locking thread,
 * and that thread's transactions are fenced. If the process dies, the lock is free after the TTL, or after {@code lockAtLeastFor}.
 * After {@code lockAtMostFor}, the lease is released, and the job's transactions are refused. The job is never interrupted.
 * A thread that has left a lock to expire can take a new one.
 */
public final class FencepostLockProvider implements ExtensibleLockProvider {
    /** How long the timer's thread stays alive without work. */
    private static final Duration TIMER_IDLE = Duration.ofSeconds(10);

    private final Fencepost client;
    private final Duration ttl;
    private final List<FencedDataSource> dataSources;
    private final Map<String, List<String>> resources;
    /**
     * The provider that fencepost replaces: see {@link Builder#formerProvider}. If there is none, its locks always
     * succeed.
     */
    private final FormerLock.Provider former;
    /** Releases leases when their {@code lockAtMostFor} or {@code lockAtLeastFor} has passed. */
    private final ScheduledThreadPoolExecutor timer = newTimer();
    /** The locks that each thread has not unlocked, so that a new lock can replace an expired one of the same name. */
    private final ThreadLocal<ThreadLocks> threadLocks = ThreadLocal.withInitial(ThreadLocks::new);

    private FencepostLockProvider(Builder builder) {
        this.client = builder.client;
        this.ttl = builder.ttl;
        this.dataSources = List.copyOf(builder.dataSources);
        this.resources = Map.copyOf(builder.resources);
        this.former = new FormerLock.Provider(builder.former);
    }

    /** Starts to configure a provider. It does not close the client. */
    public static Builder builder(Fencepost client) {
        return new Builder(client);
    }

    /** Returns a timer whose thread ends when it is idle, so that the provider needs no closing. */
    private static ScheduledThreadPoolExecutor newTimer() {
        ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, task -> {
            Thread thread = new Thread(task, "fencepost-shedlock");
            thread.setDaemon(true);
            return thread;
        });
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(TIMER_IDLE.toMillis(), TimeUnit.MILLISECONDS);
        timer.allowCoreThreadTimeOut(true);
        return timer;
    }

    /**
     * Takes the lock, without waiting for it.
     *
     * @return nothing if somebody else holds it
     * @throws LockException if the cluster or the database fails, or the database refuses the lease
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        Optional<FormerLock> formerLock = former.lock(configuration);
        if (formerLock.isEmpty()) {
            return Optional.empty();
        }
        Optional<SimpleLock> lock = Optional.empty();
        try {
            lock = acquire(configuration, formerLock.get());
            return lock;
        } catch (FencepostException | SQLException e) {
            throw new LockException("taking the lock " + configuration.getName() + " failed: " + e.getMessage(), e);
        } finally {
            if (lock.isEmpty()) {
                formerLock.get().unlock();
            }
        }
    }

    private Optional<SimpleLock> acquire(LockConfiguration configuration, FormerLock formerLock) throws SQLException {
        // MinimumHold enforces lockAtLeastFor. Up to a day, it makes the lease's first TTL at least that long. For a
        // longer time, which no TTL can cover, it stores the end of that time in a key.
        MinimumHold minimum = new MinimumHold(client, configuration, ttl);
        LeaseRequest request = client.lease(configuration.getName()).ttl(ttl).initialTtl(minimum.initialTtl());
        Optional<Lease> lease = request.tryAcquire();
        if (lease.isEmpty()) {
            return Optional.empty();
        }
        // This makes the lease current on this thread. Below, held.fence opens the fences, and held.start starts the
        // timer.
        HeldLock held = new HeldLock(lease.get(), minimum, formerLock, timer);
        boolean started = false;
        try {
            // The lease was free, but an earlier run's lockAtLeastFor of more than a day may not have passed yet.
            if (minimum.isEarlierOneRunning()) {
                return Optional.empty();
            }
            held.fence(dataSources, resources.getOrDefault(configuration.getName(), List.of()));
            SimpleLock lock = held.start(configuration);
            threadLocks.get().add(held);
            started = true;
            return Optional.of(lock);
        } finally {
            if (!started) {
                // No job will run, so close the fences and release the lease.
                held.giveUp();
            }
        }
    }

    /** The settings of a provider. */
    public static final class Builder {
        private final Fencepost client;
        private final List<FencedDataSource> dataSources = new ArrayList<>();
        private final Map<String, List<String>> resources = new HashMap<>();
        private Duration ttl = Duration.ofSeconds(10);
        private LockProvider former;

        private Builder(Fencepost client) {
            this.client = Objects.requireNonNull(client, "client");
        }

        /** Sets how long a lock outlives a process that has died. The default is 10 seconds. */
        public Builder ttl(Duration ttl) {
            this.ttl = Objects.requireNonNull(ttl, "ttl");
            return this;
        }

        /** Adds a data source on which each job's transactions are fenced. */
        public Builder fence(FencedDataSource dataSource) {
            dataSources.add(Objects.requireNonNull(dataSource, "dataSource"));
            return this;
        }

        /** Names the resources of one lock, such as the protected tables that its job changes. The default is {@code lease:NAME}. */
        public Builder resources(String lockName, List<String> names) {
            resources.put(lockName, List.copyOf(names));
            return this;
        }

        /**
         * Takes each lock from this provider first, and then from fencepost.
         * So during a rolling deployment, this process also excludes those that know only the former provider.
         */
        public Builder formerProvider(LockProvider provider) {
            this.former = Objects.requireNonNull(provider, "provider");
            return this;
        }

        /** Creates the provider. */
        public FencepostLockProvider build() {
            return new FencepostLockProvider(this);
        }
    }
}
