package fencepost.client.internal.lease;

import fencepost.client.CallInterruptedException;
import fencepost.client.LeaseLostException;
import fencepost.client.Work;
import fencepost.client.internal.runtime.Threads;
import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.nio.channels.ClosedByInterruptException;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Stream;

/**
 * Interrupts the thread that runs some work when the work's lease is lost. There is one interrupter for each call of
 * {@link #runUnder}. When the work ends, the interrupter clears its interrupt, which would otherwise hit the thread's
 * next task, for example in a pool.
 *
 * <p>The lease's {@link Keeper} tracks whether the lease is held. At a loss, it runs the interrupters that are
 * registered with it.
 */
final class Interrupter implements Runnable {
    /**
     * Work can swallow an interrupt, so the interrupt is repeated at this interval. The work's clean-up can run
     * undisturbed in between (rule C7 in docs/reference/clients.md).
     */
    private static final long REPEAT_MS = 5000;
    /** How far {@link #causes} follows a chain of exceptions. */
    private static final int MAX_CAUSES = 100;

    /** The current thread's Flag while it runs work under any lease, and otherwise null. */
    private static final ThreadLocal<Flag> FLAG = new ThreadLocal<>();

    /**
     * Tracks who has set a thread's interrupt flag. Nested work under several leases shares one instance. Otherwise,
     * one interrupter would mistake another's interrupt for one from the program.
     */
    private static final class Flag {
        private final Thread thread = Thread.currentThread();
        /**
         * Guards the fields below, and those of the thread's interrupters. It is held during each call of
         * Thread.interrupt.
         */
        private final ReentrantLock lock = new ReentrantLock();
        /**
         * How many interrupters have interrupted the thread, and have not ended yet. The last one to end clears the
         * flag.
         */
        private int senders;
        /**
         * Whether the thread was already interrupted before our first interrupt. The flag is then the program's, and
         * stays set.
         */
        private boolean foreign;
    }

    private final Flag flag;
    /** Whether the work has ended, so that no further interrupt may be sent. */
    private boolean ended;
    /** Whether this interrupter has interrupted the thread. */
    private boolean sent;

    private Interrupter(Flag flag) {
        this.flag = flag;
    }

    /**
     * Runs the work on this thread, with the lease as the current lease. If interruptOnLoss is set, a loss interrupts
     * the work.
     */
    static <T, E extends Throwable> T runUnder(HeldLease lease, boolean interruptOnLoss, Work<T, E> work) throws E {
        Keeper keeper = lease.keeper();
        Flag outer = FLAG.get();
        Interrupter interrupter = new Interrupter(outer != null ? outer : new Flag());
        FLAG.set(interrupter.flag);
        if (interruptOnLoss) {
            keeper.interrupters().add(interrupter);
        }
        // This makes the lease Lease.current(). true: this thread holds the lease itself, so nested calls share it.
        Scope scope = Scope.enter(lease, true);
        Throwable failure = null;
        try {
            lease.check();
            return work.call(lease);
        } catch (Throwable thrown) {
            failure = thrown;
            if (keeper.isLost()) {
                // keeper.ended() returns the exception that describes the loss. explain may throw it in place of the
                // work's.
                interrupter.explain(thrown, keeper.ended());
            }
            throw thrown;
        } finally {
            scope.close();
            keeper.interrupters().remove(interrupter);
            boolean interrupted = interrupter.end();
            // On a virtual thread, the interrupt may also have closed a socket of the work. Record that, so that
            // LeaseRequest.lead can blame the resulting connection errors on the loss.
            if (interrupted && Thread.currentThread().isVirtual()) {
                ClosedSockets.recordInterrupt(failure);
            }
            FLAG.set(outer);
        }
    }

    /**
     * The lease's {@link Keeper} calls this when the lease is lost. If the work's own thread has discovered the loss,
     * the work is about to get an exception from its call, so the first interrupt is delayed.
     */
    @Override
    public void run() {
        if (Thread.currentThread() == flag.thread) {
            Threads.after(REPEAT_MS, this::interrupt);
        } else {
            interrupt();
        }
    }

    /** Interrupts the work's thread, and schedules the next interrupt, unless the work has ended. */
    private void interrupt() {
        flag.lock.lock();
        try {
            if (ended) {
                return;
            }
            if (flag.senders == 0) {
                flag.foreign = flag.thread.isInterrupted();
            }
            if (!sent) {
                sent = true;
                flag.senders++;
            }
            flag.thread.interrupt();
            Threads.after(REPEAT_MS, this::interrupt);
        } finally {
            flag.lock.unlock();
        }
    }

    /**
     * Stops the interrupts. It clears the thread's interrupt flag if this is the last interrupter that has set it,
     * unless the program had set it first. It may be called twice.
     *
     * @return true if this interrupter has interrupted a thread that the program had not already interrupted
     */
    private boolean end() {
        flag.lock.lock();
        try {
            if (sent && !ended) {
                flag.senders--;
                if (flag.senders == 0 && !flag.foreign) {
                    Thread.interrupted();
                }
            }
            ended = true;
            return sent && !flag.foreign;
        } finally {
            flag.lock.unlock();
        }
    }

    /**
     * Handles an exception from work whose lease is lost. If our interrupt has caused the exception, this throws the
     * loss in its place. Otherwise it attaches the loss to the exception, as a suppressed one.
     */
    private void explain(Throwable thrown, LeaseLostException loss) {
        boolean interrupted = end();
        if (interrupted && isInterruption(thrown)) {
            loss.addSuppressed(thrown);
            throw loss;
        }
        // Attach nothing if the exception already reports the loss of this lease, or is the cause of that loss.
        if (!(thrown instanceof LeaseLostException other && other.token() == loss.token()) && thrown != loss.getCause()) {
            thrown.addSuppressed(loss);
        }
    }

    /** Returns an exception and its causes. The length is limited, because causes can form a cycle. */
    static Stream<Throwable> causes(Throwable thrown) {
        return Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(MAX_CAUSES);
    }

    /** Returns whether the exception, or one of its causes, is of a type that reports an interrupt. */
    private static boolean isInterruption(Throwable thrown) {
        // SocketTimeoutException is a subclass of InterruptedIOException, but reports only a timeout.
        return causes(thrown).anyMatch(cause ->
                cause instanceof InterruptedException || cause instanceof CallInterruptedException
                        || cause instanceof ClosedByInterruptException
                        || cause instanceof InterruptedIOException && !(cause instanceof SocketTimeoutException));
    }
}
