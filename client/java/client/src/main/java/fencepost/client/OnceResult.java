package fencepost.client;

/**
 * The result of a {@link OnceRequest}.
 *
 * @param <T> the type of the job's result
 * @param ran whether the job ran in this call
 * @param run the run of this call if the job ran, and otherwise the earlier run that made this call skip the job
 * @param value what the job returned, or null if it did not run
 */
public record OnceResult<T>(boolean ran, Run run, T value) { }
