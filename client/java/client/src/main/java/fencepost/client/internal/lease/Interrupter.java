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

/** Interrupts the thread of some work when its lease is lost. No interrupt outlives the work, or it would hit a pool's next task. */
final class Interrupter implements Runnable {
    /** Work can swallow an interrupt, so it is repeated. This is the time that the work's clean-up gets (C7). */
    private static final long REPEAT_MS = 5000;
    private static final int MAX_CAUSES = 100;

    /** It is set while the thread runs work under any lease. */
    private static final ThreadLocal<Flag> FLAG = new ThreadLocal<>();

    /** The interrupt flag of a thread. Nested work shares it, or one lease's interrupt would pass for the program's. */
    private static final class Flag {
        private final Thread thread = Thread.currentThread();
        /** Guards the fields below and those of the thread's interrupters, and is held while the thread is interrupted. */
        private final ReentrantLock lock = new ReentrantLock();
        /** How many interrupters have set the flag, and have not ended. The last one clears it. */
        private int senders;
        /** Whether somebody else had set the flag before we did. Then it is not ours to clear. */
        private boolean foreign;
    }

    private final Flag flag;
    private boolean ended;
    private boolean sent;

    private Interrupter(Flag flag) {
        this.flag = flag;
    }

    /** Runs work with the lease as the current one. */
    static <T, E extends Throwable> T runUnder(HeldLease lease, boolean interruptOnLoss, Work<T, E> work) throws E {
        Keeper keeper = lease.keeper();
        Flag outer = FLAG.get();
        Interrupter interrupter = new Interrupter(outer != null ? outer : new Flag());
        FLAG.set(interrupter.flag);
        if (interruptOnLoss) {
            keeper.interrupters().add(interrupter);
        }
        Scope scope = Scope.enter(lease, true);
        Throwable failure = null;
        try {
            lease.check();
            return work.call(lease);
        } catch (Throwable thrown) {
            failure = thrown;
            if (keeper.isLost()) {
                interrupter.explain(thrown, keeper.ended());
            }
            throw thrown;
        } finally {
            scope.close();
            keeper.interrupters().remove(interrupter);
            boolean interrupted = interrupter.end();
            // On a virtual thread, the interrupt may also have closed a socket of the work. Record that, so that
            // LeaseRequest.lead can blame the resulting connection errors on the loss.
            if (interrupted && Threads.isVirtual()) {
                ClosedSockets.recordInterrupt(failure);
            }
            FLAG.set(outer);
        }
    }

    /** Is told of the loss. If the work's own call has found it, the work gets that call's exception, and needs no interrupt yet. */
    @Override
    public void run() {
        if (Thread.currentThread() == flag.thread) {
            Threads.after(REPEAT_MS, this::interrupt);
        } else {
            interrupt();
        }
    }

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

    /** Returns whether this has interrupted the thread. */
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

    /** Throws the loss in place of an exception that our interrupt has caused. Any other passes through, and names the loss. */
    private void explain(Throwable thrown, LeaseLostException loss) {
        boolean interrupted = end();
        if (interrupted && isInterruption(thrown)) {
            loss.addSuppressed(thrown);
            throw loss;
        }
        if (!(thrown instanceof LeaseLostException other && other.token() == loss.token()) && thrown != loss.getCause()) {
            thrown.addSuppressed(loss);
        }
    }

    /** Returns an exception and its causes. The length is limited, because causes can form a cycle. */
    static Stream<Throwable> causes(Throwable thrown) {
        return Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(MAX_CAUSES);
    }

    private static boolean isInterruption(Throwable thrown) {
        return causes(thrown).anyMatch(cause ->
                cause instanceof InterruptedException || cause instanceof CallInterruptedException
                        || cause instanceof ClosedByInterruptException
                        || cause instanceof InterruptedIOException && !(cause instanceof SocketTimeoutException));
    }
}
