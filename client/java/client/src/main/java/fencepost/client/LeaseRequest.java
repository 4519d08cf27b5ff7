package fencepost.client;

import java.time.Duration;
import java.time.ZoneId;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The settings for acquiring one lease, and the methods that acquire it. A request is immutable: each setter returns a
 * new request, so you can keep one and use it again.
 *
 * <p>{@link #call} and {@link #run} hold the lease while a piece of work runs. {@link #acquire} returns a lease that
 * you close yourself. If the thread is interrupted before it has the lease, all of them cancel the acquire, which
 * removes it from the queue or releases its grant, and throw a {@link CallInterruptedException}.
 */
public interface LeaseRequest {
    /** Sets how long the lease lasts after its last renewal, from 100 ms to a day. Default: 10 seconds. */
    LeaseRequest ttl(Duration ttl);

    /**
     * Sets a separate TTL for the acquisition; renewals still use {@link #ttl}. For example, with an initial TTL of an
     * hour, the lease lasts for at least an hour unless you release it, even if the process dies. Renewals with a
     * shorter TTL don't change that, because a renewal never shortens a lease.
     */
    LeaseRequest initialTtl(Duration ttl);

    /** Sets how long to wait in the queue if the lease is held. Default: not at all. */
    LeaseRequest waitUpTo(Duration wait);

    /** Waits without a limit, also through outages. */
    LeaseRequest waitForever();

    /** Sets the human-readable holder label. Default: the client's label. */
    LeaseRequest holder(String holder);

    /** Sets names and values that are shown with the lease. */
    LeaseRequest metadata(Map<String, String> metadata);

    /** Sets how many slots a shared lease has. Default: 1. */
    LeaseRequest slots(int slots);

    /** Sets how many of the slots this holder takes. Default: 1. */
    LeaseRequest take(int take);

    /** Sets for how long nobody gets the lease after it has expired, up to a minute. Default: zero. */
    LeaseRequest grace(Duration grace);

    /** Adds hooks for this lease. They are called after those of the client. */
    LeaseRequest hooks(Hooks hooks);

    /** Sets whether a loss interrupts the thread that runs the work. Default: true. */
    LeaseRequest interruptOnLoss(boolean interrupt);

    /**
     * Acquires the lease, and renews it until it is closed. The lease is not tied to a thread, so a loss interrupts no thread.
     *
     * @throws LeaseHeldException if others hold the lease at the end of the wait
     */
    Lease acquire();

    /** Like {@link #acquire}, but the result is empty if others hold the lease. An outage still throws. */
    Optional<Lease> tryAcquire();

    /**
     * Acquires the lease, runs the work on this thread, and releases the lease.
     *
     * <p>If the lease is lost, the client interrupts the thread, and repeats that every five seconds until the work
     * ends. It clears its own interrupt before the call returns. An exception from the work is rethrown, but one that
     * the client's interrupt has caused is replaced by a {@link LeaseLostException}.
     *
     * <p>Calls can be nested: if this thread is already running work under the lease, with the same slots, the new work
     * shares that lease instead of acquiring it again.
     *
     * @return what the work returns
     * @throws LeaseHeldException if others hold the lease at the end of the wait
     * @throws LeaseLostException if the lease was lost, so that the work may have overlapped with another holder's
     */
    <T, E extends Throwable> T call(Work<T, E> work) throws E;

    /** Like {@link #call}, for work without a result. */
    <E extends Throwable> void run(Task<E> task) throws E;

    /** Like {@link #run}, but it returns false, and runs nothing, if others hold the lease. An outage still throws. */
    <E extends Throwable> boolean tryRun(Task<E> task) throws E;

    /** Like {@link #call}, but for Kotlin, which can't infer the type parameter for the checked exception. */
    default <T> T execute(Function<Lease, T> work) {
        return call(Objects.requireNonNull(work, "work")::apply);
    }

    /** Like {@link #tryRun}, but for Kotlin, which can't infer the type parameter for the checked exception. */
    default boolean tryExecute(Consumer<Lease> task) {
        return tryRun(Objects.requireNonNull(task, "task")::accept);
    }

    /**
     * Runs the work as the elected leader among your processes: like {@link #call}, but it always waits without a
     * limit, and starts over after a temporary failure. Such failures are the loss of the lease, an outage, a rate
     * limit, a 404 from a proxy that has lost its route to the cluster, and the replacement of the cluster by a new
     * one. Any other exception is rethrown.
     *
     * <p>To start over, the client logs the cause, waits for the lease again, and runs the work again. So the work can
     * run many times, but never twice concurrently. Even work that has returned normally runs again if the lease was
     * lost meanwhile.
     *
     * <p>An exception also counts as the loss if a {@link LeaseLostException} for this run's lease and token is among
     * its causes. If the lease is lost by the time the work ends, so does any {@code SQLException}, or an exception that
     * one has caused.
     *
     * <p>The client reports a loss by interrupting the work. On a virtual thread, that also closes the socket that the
     * work is using, and a connection pool may hand out the dead connection again. So the call also starts over if the
     * interrupted work throws a connection error, or if a later run throws one within the next ten seconds. A
     * connection error is a {@code SocketException}, or an {@code SQLException} whose SQLSTATE is missing or of class
     * 08, or an exception that one of these has caused.
     *
     * <p>To stop, close the client. The call then ends as {@link #call} does, and never waits again.
     *
     * <p>Interrupting the thread usually stops the call too, but your interrupt can get lost, and the work then runs
     * again. That happens if a {@code finally} block throws and so swallows the interrupt. It also happens if the lease
     * is lost at the same time, because the client then clears your interrupt together with its own.
     *
     * <p>If this thread is already running work under the lease, this is the same as {@link #call}.
     *
     * @return what the work returns
     */
    <T, E extends Throwable> T lead(Work<T, E> work) throws E;

    /**
     * Returns a request to run a job once in each period. A period lasts from a second to a year. Days begin at
     * midnight in UTC, and weeks on Monday.
     */
    OnceRequest oncePer(Duration period);

    /** Like {@link #oncePer(Duration)}, but the periods follow the local time of this zone. */
    OnceRequest oncePer(Duration period, ZoneId zone);

    /**
     * Returns a request to run a job once for a value of up to 128 bytes that names the run, such as its scheduled
     * time.
     */
    OnceRequest onceFor(String value);
}
