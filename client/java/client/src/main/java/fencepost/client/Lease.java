package fencepost.client;

import fencepost.client.internal.lease.Scope;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.function.Consumer;

/**
 * A lease that was granted to this client. The client renews it in the background until it is closed or lost. It is
 * thread-safe.
 *
 * <p>A lease is <em>lost</em> when the client can no longer count on holding it, for example because it could not be
 * renewed in time. It has <em>ended</em> once it is lost, or once you have called {@link #close} or
 * {@link #stopRenewing}. The write methods send the lease's fencing token, and throw a {@link LeaseLostException} once
 * the lease has ended.
 */
public interface Lease extends AutoCloseable {
    /**
     * Returns the innermost lease under which this thread is running, even if that lease has ended. A thread runs under
     * a lease inside {@link LeaseRequest#call} and similar methods, in a task from {@link #wrap(Runnable)}, and after
     * {@link #bind}.
     */
    static Optional<Lease> current() {
        return Scope.innermost();
    }

    /** Returns all leases under which this thread is running, the outermost first. */
    static List<Lease> allCurrent() {
        return Scope.all();
    }

    /** Returns the name of the lease. */
    String name();

    /** Returns the label of this holder. */
    String holder();

    /** Returns the fencing token, which is greater than that of any earlier holder. Pass it to the storage that you write to. */
    long token();

    /** Returns the token that was issued for this lease before this one, or 0 if the cluster knows of none. */
    long previousToken();

    /** Returns the lowest token among the holders of a shared lease, at the time of the grant. */
    long oldestToken();

    /** Returns how many slots the lease has: 1, unless it is shared. */
    int slots();

    /**
     * While a job that runs once (see {@link LeaseRequest#oncePer}) is running under this lease, returns the details of
     * that run, such as its period. Otherwise the result is empty.
     */
    Optional<Run> onceRun();

    /** Throws a {@link LeaseLostException} if the lease has ended. It only reads the clock, so it is cheap to call often. */
    void check();

    /** Returns whether {@link #check} would pass. */
    boolean isHeld();

    /**
     * Registers a callback that is called once when the lease is lost, or promptly if it is already lost. A release
     * does not count as a loss. The callback runs on a client thread that doesn't renew leases.
     */
    void onLost(Consumer<LeaseLostException> callback);

    /**
     * Tells the client that your storage has refused the token as stale. The lease is lost at once, with the reason
     * {@code stale}, unless it has already ended.
     *
     * @param cause the storage's exception, or null
     * @return an exception for you to throw
     */
    LeaseLostException reportStale(Throwable cause);

    /** Writes a key, and returns its new version. */
    long put(String key, byte[] value);

    /**
     * Writes a key only if its current version is {@code ifVersion}, and returns its new version. Otherwise the write
     * is refused with {@code version_mismatch}. Version 0 means that the key must have no value.
     */
    long put(String key, byte[] value, long ifVersion);

    /** Writes text to a key as UTF-8, and returns its new version. */
    long put(String key, String value);

    /** Like {@link #put(String, byte[], long)}, for text. */
    long put(String key, String value, long ifVersion);

    /** Deletes a key, and returns whether it had a value. */
    boolean delete(String key);

    /**
     * Deletes a key only if its current version is {@code ifVersion}. Otherwise it is refused with
     * {@code version_mismatch}.
     */
    boolean delete(String key, long ifVersion);

    /** Applies all operations or none, and returns the new version of the keys that were written. No key may occur twice. */
    long txn(Operation... operations);

    /** Like {@link #txn(Operation...)}, for a list. */
    long txn(List<Operation> operations);

    /**
     * Wraps a task for another thread, so that this lease is {@link #current} while the task runs. Closing the lease
     * does not wait for the task, and a loss does not interrupt the task.
     *
     * <p>The module {@code fencepost.jdbc} can <em>fence</em> a thread's SQL transactions: the database then checks the
     * lease's token in each of them. If the thread that calls this method is fenced, the task is fenced in the same
     * way.
     *
     * @throws IllegalStateException if the lease's work is fenced, but you call this method from an unrelated thread,
     *     such as a worker of a parallel stream. That thread has no fencing to pass on, so the task would run unfenced
     */
    Runnable wrap(Runnable task);

    /** Like {@link #wrap(Runnable)}, for a task with a result. */
    <T> Callable<T> wrap(Callable<T> task);

    /**
     * Makes this lease {@link #current} on this thread, until the returned binding is closed. This is for frameworks
     * that lock and unlock in two separate calls.
     */
    Binding bind();

    /**
     * Stops renewing the lease, without releasing it. The lease counts as ended in this process, but nobody else can
     * acquire it until it expires, or until you call {@link #close}. The client calls {@link Hooks#released}.
     */
    void stopRenewing();

    /**
     * Releases the lease, even if the thread is interrupted. It throws nothing: if the cluster is unreachable for 10 seconds,
     * this logs a warning, and leaves the lease to expire. Call {@link #check} first if your work has to know about a loss.
     */
    @Override
    void close();

    /** The result of {@link Lease#bind}. While it is open, the lease is current on the thread that bound it. */
    interface Binding extends AutoCloseable {
        /** Removes the lease from that thread, without releasing it. Any thread may call it. */
        @Override
        void close();
    }
}
