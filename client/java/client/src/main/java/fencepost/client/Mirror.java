package fencepost.client;

import java.time.Duration;
import java.util.Optional;

/**
 * A live copy of the keys and leases under a prefix. It yields a view when it has them all, and another after each
 * change. Every view is a state that the cluster has had, and a slow reader skips to the newest. One thread reads the
 * mirror, and any thread may close it. Its iterator blocks until the next view, and ends when the mirror is closed.
 *
 * <p>A mirror keeps retrying through outages, also before its first view. When it loses its connection, it yields the
 * last view again, with {@link MirrorView#current} false. It does that, too, before reading throws a
 * {@link RefusedException} for a refusal that no retry can cure.
 *
 * <p>If the reading thread is interrupted, it gets a {@link CallInterruptedException}, and the mirror stays open.
 */
public interface Mirror extends Iterable<MirrorView>, AutoCloseable {
    /** Returns the next view. The result is empty if none comes within the timeout, or the mirror is closed. */
    Optional<MirrorView> poll(Duration timeout);

    /** Closes the mirror's connection, and ends its background thread. */
    @Override
    void close();
}
