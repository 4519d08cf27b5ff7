package fencepost.spring;

import fencepost.client.CallInterruptedException;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;

/**
 * Interrupts the calls that are waiting for a lease when the application begins to shut down. Jobs that have begun are
 * left alone.
 */
final class Waiters implements ApplicationListener<ContextClosedEvent>, Ordered {
    private final ApplicationContext context;
    /** The waits in progress. This set's monitor also guards {@link #closing} and the fields of each wait. */
    private final Set<Wait> waits = new HashSet<>();
    private boolean closing;

    Waiters(ApplicationContext context) {
        this.context = context;
    }

    /**
     * Registers the current thread's wait for a lease, which may last up to {@code wanted}. During the shutdown, the
     * limit is zero instead: a call can still acquire a free lease, but doesn't wait.
     */
    Wait begin(Duration wanted) {
        synchronized (waits) {
            Wait wait = new Wait(closing ? Duration.ZERO : wanted);
            if (!wait.limit.isZero()) {
                waits.add(wait);
            }
            return wait;
        }
    }

    @Override
    public void onApplicationEvent(ContextClosedEvent event) {
        if (event.getApplicationContext() != context) {
            return; // a child context
        }
        synchronized (waits) {
            closing = true;
            waits.forEach(Wait::cancel);
        }
    }

    /**
     * Makes Spring call this listener on the thread that closes the context, so that the shutdown continues only
     * afterwards.
     */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    /** One call's wait for its lease, which lasts until the job begins. */
    final class Wait {
        private final Thread thread = Thread.currentThread();
        private final Duration limit;
        private boolean cancelled;
        /**
         * True if the thread had already been interrupted before the shutdown. {@link #end} then leaves the interrupt
         * set.
         */
        private boolean wasInterrupted;

        private Wait(Duration limit) {
            this.limit = limit;
        }

        Duration limit() {
            return limit;
        }

        private void cancel() {
            cancelled = true;
            wasInterrupted = thread.isInterrupted();
            thread.interrupt();
        }

        /**
         * Ends the wait, and returns whether the shutdown had already cancelled it. If so, it clears the interrupt that
         * the shutdown caused. It may be called more than once.
         */
        boolean end() {
            synchronized (waits) {
                // True only in the first call, so that the interrupt is cleared only once.
                boolean first = waits.remove(this);
                if (first && cancelled && !wasInterrupted) {
                    Thread.interrupted();
                }
                return cancelled;
            }
        }
    }

    static CallInterruptedException shuttingDown(String lease, Throwable cause) {
        return new CallInterruptedException("stopped waiting for lease " + lease + ": the application is shutting down", cause);
    }
}
