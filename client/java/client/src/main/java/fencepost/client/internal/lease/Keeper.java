package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.internal.runtime.Stopwatch;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/**
 * Tracks the state of one granted lease: its deadline, and whether and why it has ended. It reports a loss to the
 * program, and sends the release. The {@link Renewer} sends the renewals, and passes their results to this class.
 *
 * <p>A lease ends in one of two ways. Either the program ends it, by closing it or by stopping its renewal. Or it is
 * <em>lost</em>: its deadline passes, the cluster or the program's storage refuses its token, or the client is closed.
 * A lease that has ended never becomes held again (rule C7 in docs/reference/clients.md).
 */
public final class Keeper {
    /**
     * How a lease has ended.
     *
     * @param loss the loss, or null if the program has ended the lease
     * @param stillGranted whether the cluster may still count this client as the holder, so that a release is worth
     *     sending
     */
    private record End(LeaseLostException loss, boolean stillGranted) { }

    /** What all leases of the client share: the renewer, and the threads that report losses ({@code lossCalls}). */
    private final Leases leases;
    private final Lease lease;
    /** The cluster's answer to the acquire, with the lease's name and token. */
    private final Grant grant;
    private final HookQueue hooks;
    /**
     * The client's deadline for the lease, and when the next renewal is due. The deadline is a safety margin before the
     * lease expires in the cluster.
     */
    private final AtomicReference<Term> term;
    /** How the lease has ended, or null while it is held. */
    private final AtomicReference<End> end = new AtomicReference<>();
    /** Completes when the lease is lost. Actions that are attached to it must not block. */
    private final CompletableFuture<LeaseLostException> lost = new CompletableFuture<>();
    /** The actions that interrupt the work under this lease. They run first after a loss, and must not block. */
    private final Set<Runnable> interrupters = ConcurrentHashMap.newKeySet(1);
    private final AtomicBoolean closed = new AtomicBoolean();
    /** Whether the loss has been logged. */
    private final AtomicBoolean logged = new AtomicBoolean();
    /**
     * The error of the latest renewal, or null if it succeeded. It becomes the cause if the lease is lost at its
     * deadline.
     */
    private volatile FencepostException lastFailure;

    Keeper(Leases leases, Lease lease, Grant grant, HookQueue hooks) {
        this.leases = leases;
        this.lease = lease;
        this.grant = grant;
        this.hooks = hooks;
        this.term = new AtomicReference<>(grant.term());
    }

    Grant grant() {
        return grant;
    }

    Term term() {
        return term.get();
    }

    /**
     * Returns whether the lease is still held. If its deadline has passed, this marks it as lost. It reads the clock
     * each time instead of relying on a timer, because a paused process runs no timers.
     */
    boolean held() {
        if (end.get() == null && term().leftMs() <= 0) {
            // true: the client's deadline comes before the expiry, so the cluster may still count this client as the
            // holder.
            lose("deadline", lastFailure, true);
        }
        return end.get() == null;
    }

    /**
     * Returns an exception that says why the lease has ended, or null if it is still held. Each call creates a new
     * exception, so that it has the caller's stack trace.
     */
    LeaseLostException ended() {
        if (held()) {
            return null;
        }
        LeaseLostException loss = end.get().loss;
        return loss == null ? exception("released", null) : exception(loss.reason(), loss.getCause());
    }

    boolean isLost() {
        return !held() && end.get().loss != null;
    }

    void throwIfLost() {
        if (isLost()) {
            throw ended();
        }
    }

    private LeaseLostException exception(String reason, Throwable cause) {
        return new LeaseLostException(grant.name(), grant.token(), reason, cause);
    }

    /**
     * Records a successful renewal: the cluster holds the lease for {@code ms} from when the request was sent. A late
     * answer never moves the deadline back, and does not revive a lease that has ended.
     */
    public void extend(long ms, Stopwatch sent) {
        if (!held()) {
            return;
        }
        long ttlMs = grant.renewalTtlMs();
        // The third argument is the duration from which the safety margin is computed. The last one times the next
        // renewal.
        Term renewed = Term.of(sent, ms, Math.max(ms, ttlMs), ttlMs);
        term.updateAndGet(before -> renewed.leftMs() > before.leftMs() ? renewed : before);
        lastFailure = null;
    }

    void renewalFailed(FencepostException cause) {
        if (end.get() == null) {
            lastFailure = cause;
            hooks.renewalFailed(lease, cause);
        }
    }

    void onLost(Consumer<LeaseLostException> callback) {
        lost.thenAccept(loss -> leases.lossCalls().submit(() -> callback.accept(loss)));
    }

    Set<Runnable> interrupters() {
        return interrupters;
    }

    /** Marks the lease as lost because the cluster no longer counts this client as its holder. No release will be sent. */
    public void endedByCluster(String reason, Throwable cause) {
        // "ended" is the reason to use when no more specific one is known.
        lose(reason.isEmpty() ? "ended" : reason, cause, false);
    }

    /**
     * Marks the lease as lost, stops its renewal and notifies the program, unless it has already ended.
     *
     * @param stillGranted whether the cluster may still count this client as the holder
     */
    void lose(String reason, Throwable cause, boolean stillGranted) {
        LeaseLostException loss = exception(reason, cause);
        if (end.compareAndSet(null, new End(loss, stillGranted))) {
            interrupters.forEach(Runnable::run);
            leases.renewer().remove(this);
            report(loss);
        }
    }

    private void report(LeaseLostException loss) {
        lost.complete(loss);
        leases.lossCalls().submit(this::logLoss);
        hooks.lost(lease, loss);
    }

    /**
     * Logs the loss once, if there was one. A logger can block, so this normally runs on a callback thread.
     * {@link #close} also calls it directly, because the program may exit before that callback has run.
     */
    private void logLoss() {
        LeaseLostException loss = end.get().loss;
        if (loss != null && logged.compareAndSet(false, true)) {
            leases.cluster().log().warn("lease lost: " + loss.getMessage());
        }
    }

    /** Ends the lease at the program's request, without releasing it. Returns false if it had already ended. */
    private boolean stop() {
        if (!held() || !end.compareAndSet(null, new End(null, true))) {
            return false;
        }
        leases.renewer().remove(this);
        return true;
    }

    void stopRenewing() {
        if (stop()) {
            hooks.released(lease);
        }
    }

    /**
     * Ends the lease, and releases it if the cluster may still count this client as the holder. Only the first call has
     * an effect.
     */
    void close() {
        if (!closed.compareAndSet(false, true)) {
            return;
        }
        if (stop()) {
            releaseHeld();
        } else if (end.get().stillGranted) {
            releaseEnded();
        }
        logLoss();
    }

    /**
     * Releases a lease that was held until now. The release can reveal that the lease was lost unnoticed during the
     * work, and this then reports that loss.
     */
    private void releaseHeld() {
        // release() returns false if the cluster says that the token no longer held the lease. That shows a loss only
        // before the client's deadline: after it, the lease may simply have expired while the release was being sent.
        if (release() || term().leftMs() <= 0) {
            hooks.released(lease);
            return;
        }
        LeaseLostException loss = exception("ended", null);
        end.set(new End(loss, false));
        report(loss);
    }

    /** Releases a lease that has ended in this process, but that the cluster may still count as held. */
    private void releaseEnded() {
        logLoss();
        if (term().leftMs() > 0) {
            release();
        } else {
            grant.releaseIfPossible(leases.cluster()); // no retries: the cluster is probably unreachable
        }
    }

    /**
     * Sends the release. Returns false only if the cluster says that the token no longer held the lease. A failure is
     * logged.
     */
    private boolean release() {
        try {
            // CLEANUP_MS is how long the release is retried.
            return grant.release(leases.cluster(), Grant.CLEANUP_MS);
        } catch (FencepostException e) {
            leases.cluster().log().warn("could not release a lease, so it is held until its TTL ends: " + e.getMessage());
            return true;
        }
    }
}
