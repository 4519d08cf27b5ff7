package fencepost.client.internal.lease;

import java.net.SocketException;
import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Decides, for one call of {@code LeaseRequest.lead}, whether a connection error was caused by the loss of the lease.
 * If so, the call waits for the lease again instead of throwing the error. A <em>term</em> is one round of that call:
 * acquiring the lease, and running the work.
 *
 * <p>The client reports a loss by interrupting the work. On a virtual thread, an interrupt also closes the socket that
 * the thread is using. That socket's own exception may not reach us: for example, the work tries to roll back on the
 * closed connection, and throws the rollback's error instead. And a connection pool may hand out the dead connection
 * again in later terms. So any connection error counts as caused by the loss, in the interrupted term and for ten
 * seconds after it.
 */
final class ClosedSockets {
    /**
     * How long after the interrupted term connection errors still count. Tomcat's pool, for example, hands out a
     * connection for three seconds before it validates it again.
     */
    private static final long RETRY_MS = 10_000;

    /**
     * The sequence number of the latest recorded interrupt in the process. It lets a call tell new interrupts from old
     * ones.
     */
    private static final AtomicLong LAST_INTERRUPT = new AtomicLong();
    /**
     * Maps a virtual thread to the sequence number of its latest interrupt. It also maps each connection error that the
     * interrupted work threw to that number. Errors are included because one can reach a call of {@code lead} on
     * another thread, for example through a Future.
     */
    private static final Map<Object, Long> INTERRUPTS = Collections.synchronizedMap(new WeakHashMap<>());

    /** The value of LAST_INTERRUPT when this call began, or when its previous term ended. */
    private long seenInterrupt = LAST_INTERRUPT.get();
    /** Until this time, connection errors count as caused by the loss. It is 0 before the first interrupt. */
    private long retryUntilMs;

    /**
     * Records that the work on the current virtual thread has ended after it was interrupted for a loss.
     *
     * @param thrown the work's exception, or null if it returned normally
     */
    static void recordInterrupt(Throwable thrown) {
        long number = LAST_INTERRUPT.incrementAndGet();
        INTERRUPTS.put(Thread.currentThread(), number);
        // causes returns the exception itself, and its chain of causes.
        Interrupter.causes(thrown).filter(ClosedSockets::isConnectionError).forEach(error -> INTERRUPTS.put(error, number));
    }

    /**
     * Returns whether the error that ended a term is a connection error that a loss explains. Call it after every
     * failed term, whatever the error, because an interrupt in that term starts the ten seconds.
     */
    boolean explain(Throwable error, long nowMs) {
        if (hasNewInterrupt(Thread.currentThread()) || Interrupter.causes(error).anyMatch(this::hasNewInterrupt)) {
            retryUntilMs = nowMs + RETRY_MS;
        }
        seenInterrupt = LAST_INTERRUPT.get();
        return nowMs < retryUntilMs && Interrupter.causes(error).anyMatch(ClosedSockets::isConnectionError);
    }

    /** Returns whether an interrupt was recorded for this thread or error during the term that has just ended. */
    private boolean hasNewInterrupt(Object threadOrError) {
        return INTERRUPTS.getOrDefault(threadOrError, 0L) > seenInterrupt;
    }

    /** Returns whether the error is a SocketException, or an SQLException about the connection. */
    private static boolean isConnectionError(Throwable error) {
        return error instanceof SocketException || SqlExceptions.hasConnectionState(error);
    }
}
