package fencepost.client;

import java.util.Objects;
import java.util.function.Function;

/**
 * A job that several machines start, and that is to run once in each period or for each value. It is immutable.
 *
 * <p>While the job runs elsewhere, a call waits, and takes over if that run fails. Unless the request has a wait of its own,
 * it waits for one period, or with a value for a day. Runs are recorded in the key {@code NAME/once}. If a machine dies between
 * the job's end and that record, the run is repeated. To notice that, store {@link Lease#onceRun} with the job's results.
 */
public interface OnceRequest {
    /** Records the run before it starts, so that it is not repeated if it fails. */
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
     * Runs the job as {@link LeaseRequest#call} does, unless another run counts.
     * A job that returns with its thread's interrupt flag set counts as failed.
     *
     * @throws NotRecordedException if the job has succeeded, but may be repeated
     */
    <T, E extends Throwable> OnceResult<T> call(Work<T, E> job) throws E;

    /** Like {@link #call}, for a job without a result. */
    <E extends Throwable> OnceResult<Void> run(Task<E> job) throws E;

    /** Like {@link #call}, without the type of a checked exception, which Kotlin can't infer. */
    default <T> OnceResult<T> execute(Function<Lease, T> job) {
        return call(Objects.requireNonNull(job, "job")::apply);
    }
}
