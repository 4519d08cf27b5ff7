package fencepost.client;

import java.util.Objects;
import java.util.function.Function;

/**
 * A request to run a job once per period, or once per value, although several machines start it. Get one from
 * {@link LeaseRequest#oncePer} or {@link LeaseRequest#onceFor}. It is immutable.
 *
 * <p>While the job runs on another machine, a call waits for the lease, and takes over if that run fails. Unless the
 * {@link LeaseRequest} sets a wait, the call waits for up to one period with {@code oncePer}, and for up to a day with
 * {@code onceFor}.
 *
 * <p>Runs are recorded in the key {@code NAME/once}, where NAME is the lease's name. If a machine dies after the job
 * has finished but before its success is recorded, the job runs again. To detect such a repeat, store the run's period
 * or value, which {@link Lease#onceRun} returns, with the job's results.
 */
public interface OnceRequest {
    /** Records the job as run as soon as it starts, and not when it has succeeded. So a job that fails is not repeated. */
    OnceRequest atMostOnce();

    /**
     * Gives the job its own record, the key {@code NAME/once/JOB}, so that several jobs can share a lease.
     * A new name starts an empty record: a job that has already run in this period runs again.
     *
     * @param job 1 to 64 ASCII letters, digits, dots, underscores and hyphens; it begins with a letter or digit, and is not {@code once}
     * @throws IllegalArgumentException if the name breaks that rule
     */
    OnceRequest named(String job);

    /**
     * Runs the job as {@link LeaseRequest#call} does, unless it has already run for this period or value. A job that
     * returns with its thread's interrupt flag set counts as failed.
     *
     * @throws NotRecordedException if the job has succeeded, but recording that may have failed, so the job may run again
     */
    <T, E extends Throwable> OnceResult<T> call(Work<T, E> job) throws E;

    /** Like {@link #call}, for a job without a result. */
    <E extends Throwable> OnceResult<Void> run(Task<E> job) throws E;

    /** Like {@link #call}, but for Kotlin, which can't infer the type parameter for the checked exception. */
    default <T> OnceResult<T> execute(Function<Lease, T> job) {
        return call(Objects.requireNonNull(job, "job")::apply);
    }
}
