package fencepost.spring;

import fencepost.client.Fencepost;
import fencepost.client.FencepostException;
import fencepost.client.Lease;
import fencepost.client.LeaseHeldException;
import fencepost.client.LeaseLostException;
import fencepost.client.LeaseRequest;
import fencepost.client.Work;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import java.lang.reflect.Method;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodClassKey;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.function.SingletonSupplier;

/** Holds the lease, and opens the fences, around a call of a {@link Leased} method. */
final class LeasedInterceptor implements MethodInterceptor {
    private static final Log LOG = LogFactory.getLog(Leased.class);
    /** How many exceptions of a chain of causes {@link #lossOrElse} looks at. */
    private static final int DEEPEST_CAUSE = 20;

    private final ConfigurableListableBeanFactory beans;
    // An advisor is created before most beans, so it looks these up when it needs them.
    private final Supplier<Fencepost> client;
    private final Supplier<List<FencedDataSource>> dataSources;
    // Waiters interrupts the calls that are waiting for a lease when the application shuts down.
    private final Supplier<Waiters> waiters;
    private final TestSettings test;
    private final DeferredWork deferred = new DeferredWork();
    private final Map<MethodClassKey, LeasedMethod> methods = new ConcurrentHashMap<>();

    LeasedInterceptor(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
        this.client = SingletonSupplier.of(() -> beans.getBean(Fencepost.class));
        this.dataSources = SingletonSupplier.of(() -> beans.getBean(DataSourceFences.class).all());
        this.waiters = SingletonSupplier.of(() -> beans.getBean(Waiters.class));
        this.test = new TestSettings(beans);
    }

    /** Returns the settings of a method, or throws if they can't work. */
    LeasedMethod describe(Method method, Class<?> beanClass) {
        MethodClassKey key = new MethodClassKey(method, beanClass);
        LeasedMethod known = methods.get(key);
        if (known != null) {
            return known;
        }
        Method specific = AopUtils.getMostSpecificMethod(method, beanClass);
        Duration defaultTtl = beans.getBean(FencepostProperties.class).ttl();
        LeasedMethod leased = LeasedMethod.of(specific, beanClass, defaultTtl, beans::resolveEmbeddedValue);
        if (dataSources.get().isEmpty() && !leased.resources().isEmpty() && !test.isUnfenced()) {
            throw LeasedMethod.misconfigured(
                    specific, "it has resources, but no data source is fenced: set " + DataSourceFences.PROPERTY, null);
        }
        try {
            // Build a request without sending it, so that the client checks the durations.
            LeaseRequest request = leased.request(client.get(), "any");
            if (leased.oncePer() != null) {
                leased.once(request);
            }
        } catch (IllegalArgumentException e) {
            throw LeasedMethod.misconfigured(specific, e.getMessage(), e);
        }
        // Look the bean up now. If the method's first call came during the shutdown, the lookup would no longer work.
        waiters.get();
        methods.put(key, leased);
        return leased;
    }

    @Override
    public Object invoke(MethodInvocation call) throws Throwable {
        // In an unfenced test without a running node, jobs are plain methods.
        if (test.skipsLeases()) {
            return call.proceed();
        }
        LeasedMethod method = describe(call.getMethod(), AopUtils.getTargetClass(call.getThis()));
        String name = method.name().evaluate(call.getArguments());
        String[] resources = method.resources().stream().map(resource -> resource.evaluate(call.getArguments())).toArray(String[]::new);
        // True if the job may join its caller's transaction. In an unfenced test, every job may. Otherwise the caller
        // must already hold this lease, and the job must have no oncePer: its run would be recorded before that
        // transaction commits.
        boolean shares = test.isUnfenced() || method.oncePer() == null && isCurrent(name);
        List<FencedDataSource> fenced = dataSources.get();
        // The scope hides those of the caller's connections and entity managers that the job must not use, until the
        // job is over.
        try (CallerScope caller = shares ? CallerScope.share(call, beans, fenced) : CallerScope.suspend(call, beans, fenced)) {
            if (!shares) {
                requireNoTransaction(name);
            }
            return runLeased(method, name, lease -> proceedFenced(call, caller, lease, resources));
        }
    }

    private static boolean isCurrent(String name) {
        return Lease.allCurrent().stream().anyMatch(lease -> lease.name().equals(name));
    }

    /** Acquires the lease and runs the job. It returns the job's result, or null if the call is skipped or has oncePer. */
    private Object runLeased(LeasedMethod method, String name, Work<Object, Throwable> job) throws Throwable {
        // True once the job has started. A LeaseHeldException after that comes from inside the job, and is no reason to
        // skip.
        AtomicBoolean begun = new AtomicBoolean();
        // Register the wait for the lease. wait.end() unregisters it, and returns true if the shutdown has cancelled
        // it.
        Waiters.Wait wait = waiters.get().begin(method.waitUpTo());
        Work<Object, Throwable> work = lease -> {
            if (wait.end()) {
                throw Waiters.shuttingDown(name, null);
            }
            begun.set(true);
            return job.call(lease);
        };
        try {
            LeaseRequest request = method.request(client.get(), name).waitUpTo(wait.limit());
            if (method.oncePer() == null) {
                return request.call(work);
            }
            if (!method.once(request).call(work).ran()) {
                LOG.debug("skipping " + name + ": it has already run in this period");
            }
        } catch (FencepostException e) {
            if (wait.end()) {
                // The shutdown has cancelled the wait. Throw if the method is not scheduled, or was called inside
                // another job: a caller such as a message listener's container, or that job, would mistake a normal
                // return for success. Only the scheduler gets a normal return.
                if (!method.scheduled() || !Lease.allCurrent().isEmpty()) {
                    throw Waiters.shuttingDown(name, e);
                }
                LOG.info("skipping " + name + ": the application is shutting down");
            } else if (e instanceof LeaseHeldException && !begun.get() && method.skipIfHeld()) {
                LOG.debug("skipping " + name + ": somebody else holds the lease");
            } else {
                throw e;
            }
        } finally {
            wait.end();
        }
        return null;
    }

    /**
     * Throws if a Spring transaction is active. That transaction would commit after the lease has been released, and
     * might not go through the fence.
     */
    static void requireNoTransaction(String lease) {
        if (TransactionSynchronizationManager.isActualTransactionActive()) {
            throw new IllegalStateException("lease " + lease + " can't be taken inside the transaction "
                    + TransactionSynchronizationManager.getCurrentTransactionName()
                    + ": call the method outside any transaction, or give it @Transactional(propagation = REQUIRES_NEW)");
        }
    }

    /** Opens a fence on each data source, calls the method, and waits for or wraps any work that it has left for later. */
    private Object proceedFenced(MethodInvocation call, CallerScope caller, Lease lease, String[] resources) throws Throwable {
        List<Fence> fences = new ArrayList<>();
        try {
            for (FencedDataSource dataSource : dataSources.get()) {
                fences.add(fence(dataSource, lease, resources));
            }
            Object result = caller.run(call::proceed);
            // If the result is a future, wait for it while the lease is still held.
            deferred.finish(call.getMethod(), result, lease, !fences.isEmpty());
            // If the result runs code later, as a stream or lambda does, confine wraps it, so that the closed fence
            // refuses its SQL.
            return fences.isEmpty() ? result : new LazyResult(call.getMethod(), lease).confine(result);
        } catch (RuntimeException e) {
            throw lossOrElse(e);
        } finally {
            fences.forEach(Fence::close);
        }
    }

    private static Fence fence(FencedDataSource dataSource, Lease lease, String[] resources) {
        try {
            return dataSource.fence(lease, resources);
        } catch (SQLException e) {
            throw new DataAccessResourceFailureException("fencing the database for lease " + lease.name() + " failed", e);
        }
    }

    /**
     * Returns the LeaseLostException among the error's causes, or else the error itself. Spring and the ORM wrap that
     * exception differently depending on where it was thrown. Unwrapping it lets one handler catch every loss of a
     * lease.
     */
    private static RuntimeException lossOrElse(RuntimeException error) {
        Throwable cause = error;
        for (int depth = 0; cause != null && depth < DEEPEST_CAUSE; depth++) {
            if (cause instanceof LeaseLostException loss) {
                return loss;
            }
            if (cause instanceof FencepostException) {
                // Don't look behind another fencepost error. An unknown outcome must stay unknown, even if a loss has
                // caused it.
                break;
            }
            cause = cause.getCause();
        }
        return error;
    }
}
