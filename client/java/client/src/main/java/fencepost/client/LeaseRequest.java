package fencepost.client;

import java.time.Duration;
import java.time.ZoneId;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * How to get a lease. A request is immutable: each setting returns a new one, so you can keep it and use it again.
 *
 * <p>{@link #call} and {@link #run} hold the lease for a piece of work. {@link #acquire} returns a lease that you close yourself.
 * If the thread is interrupted before it has the lease, they all give back its place or its grant, and throw a
 * {@link CallInterruptedException}.
 */
public interface LeaseRequest {
    /** Sets how long the lease outlives its last renewal, from 100 ms to a day. Default: 10 seconds. */
    LeaseRequest ttl(Duration ttl);

    /**
     * Sets the TTL of the grant alone; renewals use {@link #ttl}. A renewal never shortens a lease. So unless it is released,
     * the lease lasts at least this long, even if the process dies.
     */
    LeaseRequest initialTtl(Duration ttl);

    /** Sets how long to wait in the queue if the lease is held. Default: not at all. */
    LeaseRequest waitUpTo(Duration wait);

    /** Waits without a limit, also through outages. */
    LeaseRequest waitForever();

    /** Sets the label under which people see the lease. Default: that of the client. */
    LeaseRequest holder(String holder);

    /** Sets names and values that are shown with the lease. */
    LeaseRequest metadata(Map<String, String> metadata);

    /** Sets how many slots a shared lease has. Default: 1. */
    LeaseRequest slots(int slots);

    /** Sets how many of the slots this holder takes. Default: 1. */
    LeaseRequest take(int take);

    /** Sets for how long nobody gets the lease after it has expired, up to a minute. Default: no time. */
    LeaseRequest grace(Duration grace);

    /** Adds hooks for this lease. They are called after those of the client. */
    LeaseRequest hooks(Hooks hooks);

    /** Sets whether a loss interrupts the thread that runs the work. Default: true. */
    LeaseRequest interruptOnLoss(boolean interrupt);

    /**
     * Acquires the lease, and renews it until it is closed. It belongs to no thread, so a loss interrupts none.
     *
     * @throws LeaseHeldException if others hold the lease at the end of the wait
     */
    Lease acquire();

    /** Like {@link #acquire}, but the result is empty if others hold the lease. An outage still throws. */
    Optional<Lease> tryAcquire();

    /**
     * Acquires the lease, runs the work on this thread, and releases the lease.
     *
     * <p>If the lease is lost, the thread is interrupted, and again every five seconds. No such interrupt outlives the call.
     * An exception of the work passes through, unless that interrupt has caused it.
     *
     * <p>If this thread is already running work under the lease, with the same slots, the new work shares that lease.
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

    /** Like {@link #call}, without the type of a checked exception, which Kotlin can't infer. */
    default <T> T execute(Function<Lease, T> work) {
        return call(Objects.requireNonNull(work, "work")::apply);
    }

    /** Like {@link #tryRun}, without the type of a checked exception, which Kotlin can't infer. */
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

    /** Runs a job once in each period, from a second to a year. Days begin at midnight in UTC, and weeks on Monday. */
    OnceRequest oncePer(Duration period);

    /** Runs a job once in each period, by the clocks of a time zone. */
    OnceRequest oncePer(Duration period, ZoneId zone);

    /** Runs a job once for a value of up to 128 bytes that names the run, such as its scheduled time. */
    OnceRequest onceFor(String value);
}
