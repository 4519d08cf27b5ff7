package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.Hooks;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.internal.runtime.Callbacks;
import fencepost.client.internal.runtime.Log;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;

/**
 * Calls the program's {@link Hooks} for one lease, one event at a time and in order. The calls run on the threads of
 * {@link Callbacks}, so that a slow hook never delays a renewal (rule C23 in docs/reference/clients.md).
 */
final class HookQueue {
    /** While this many events are pending, further ones are dropped, except for the final "lost" or "released". */
    private static final int MAX_PENDING = 16;
    /**
     * Hooks that block can occupy all callback threads, and the events of other leases then queue up in
     * {@link Callbacks}, one for each lease. Once this many are queued, new leases get no hook calls at all.
     */
    private static final int MAX_QUEUED_LEASES = 100_000;

    /** One event: the name of the hook method, for the log, and the call of that method. */
    private record Pending(String name, Consumer<Hooks> call) { }

    private final List<Hooks> hooks;
    private final Callbacks callbacks;
    private final Log log;
    /** Guards the fields below. */
    private final ReentrantLock lock = new ReentrantLock();
    /** The events that have not been handled completely. Only the first has been submitted to a callback thread. */
    private final Queue<Pending> pending = new ArrayDeque<>(2);
    /** Whether the lease's final event was queued. Later events are dropped. */
    private boolean ended;

    HookQueue(List<Hooks> hooks, Callbacks callbacks, Log log) {
        boolean stuck = !hooks.isEmpty() && callbacks.queued() >= MAX_QUEUED_LEASES;
        if (stuck) {
            // repeated() logs at most once in five minutes for each topic, which is its first argument.
            log.repeated("stuck hooks", "the hooks of " + MAX_QUEUED_LEASES + " leases are pending, so further leases get none");
        }
        this.hooks = stuck ? List.of() : hooks;
        this.callbacks = callbacks;
        this.log = log;
    }

    void waiting(String name) {
        // The second argument of add says whether this is the lease's final event.
        add("waiting", false, hook -> hook.waiting(name));
    }

    void acquired(Lease lease, Duration waited) {
        add("acquired", false, hook -> hook.acquired(lease, waited));
    }

    void renewalFailed(Lease lease, FencepostException cause) {
        add("renewalFailed", false, hook -> hook.renewalFailed(lease, cause));
    }

    void lost(Lease lease, LeaseLostException loss) {
        add("lost", true, hook -> hook.lost(lease, loss));
    }

    void released(Lease lease) {
        add("released", true, hook -> hook.released(lease));
    }

    /** Queues an event. {@code last} is true for the lease's final event, which is queued even if the queue is full. */
    private void add(String name, boolean last, Consumer<Hooks> call) {
        if (hooks.isEmpty()) {
            return;
        }
        lock.lock();
        try {
            if (ended || !last && pending.size() >= MAX_PENDING) {
                return;
            }
            ended = last;
            pending.add(new Pending(name, call));
            // If an earlier event is still pending, advance() submits this one later.
            if (pending.size() == 1) {
                submit(pending.peek());
            }
        } finally {
            lock.unlock();
        }
    }

    private void submit(Pending next) {
        callbacks.submit(() -> {
            for (Hooks hook : hooks) {
                try {
                    next.call.accept(hook);
                } catch (Throwable e) {
                    log.warn("the hook " + next.name + " failed: " + Log.describe(e), e);
                }
            }
            advance();
        });
    }

    /** Removes the event whose hooks have returned, and submits the next one. */
    private void advance() {
        lock.lock();
        try {
            pending.remove();
            if (!pending.isEmpty()) {
                submit(pending.peek());
            }
        } finally {
            lock.unlock();
        }
    }
}
