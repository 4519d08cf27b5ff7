package fencepost.client.internal.read;

import fencepost.client.CallInterruptedException;
import fencepost.client.FencepostException;
import fencepost.client.Mirror;
import fencepost.client.MirrorView;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.time.Duration;
import java.util.Iterator;
import java.util.Optional;
import java.util.concurrent.Semaphore;

/**
 * Implements {@link Mirror}. A background thread reads the streams into a {@link Replica}, so a slow program never
 * slows the node. The program's thread takes its views from there.
 */
final class RunningMirror implements Mirror {
    /** Wakes the program's thread, to look for a new view or the mirror's end. */
    private final Semaphore wakeUps = new Semaphore(0);
    private final Replica replica;
    private final Subscription subscription;
    private final Thread reader;
    /** The error that has ended the mirror, or null. */
    private volatile FencepostException end;

    RunningMirror(Cluster cluster, Route route) {
        replica = new Replica(cluster.pool(), wakeUps::release);
        subscription = new Subscription(cluster, route, replica);
        reader = Threads.create("mirror", this::read);
        reader.start();
    }

    /** The background thread's task. */
    private void read() {
        try {
            while (!subscription.closed()) {
                subscription.advance(Time.FOREVER);
            }
        } catch (FencepostException e) {
            end = e;
        } catch (RuntimeException | Error e) {
            // For example, the heap is full. The program must not keep waiting, and take its last view for current.
            end = new FencepostException("mirror: " + Log.describe(e), e);
        } finally {
            subscription.release();
            wakeUps.release();
        }
    }

    @Override
    public Optional<MirrorView> poll(Duration timeout) {
        return awaitView(Time.millis("the timeout", timeout, 0, Time.FOREVER)) ? Optional.of(replica.takeView()) : Optional.empty();
    }

    @Override
    public Iterator<MirrorView> iterator() {
        return new PollingIterator<>("mirror", () -> awaitView(Time.FOREVER), replica::takeView);
    }

    /** Waits until there is a new view. Returns false if the timeout passes first, or the mirror or the client is closed. */
    private boolean awaitView(long timeoutMs) {
        long deadline = Time.now() + timeoutMs;
        do {
            wakeUps.drainPermits();
            // Read the error first, so that a view that came before it is not missed.
            FencepostException error = end;
            if (subscription.closed()) {
                return false;
            }
            if (Threads.interrupted()) {
                break;
            }
            if (replica.hasNewView()) {
                return true;
            }
            if (error != null) {
                throw error;
            }
        } while (Threads.acquire(wakeUps, deadline - Time.now()));
        if (Threads.interrupted()) {
            throw new CallInterruptedException("mirror: the thread was interrupted", null);
        }
        return false;
    }

    @Override
    public void close() {
        subscription.close();
        // The interrupt ends a backoff, or a wait for a connection.
        reader.interrupt();
        Threads.join(reader);
    }
}
