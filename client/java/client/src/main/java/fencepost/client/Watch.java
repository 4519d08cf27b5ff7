package fencepost.client;

import java.time.Duration;
import java.util.Optional;

/**
 * A sequence of events in log order, without gaps or duplicates. A watch reconnects by itself, and so survives outages.
 * One thread reads it, and any thread may close it. Its iterator blocks until the next event, and ends when the watch
 * is closed.
 *
 * <p>Reading throws a {@link RefusedException} with the code {@code compacted} if no node has the next events any more.
 */
public interface Watch extends Iterable<Event>, AutoCloseable {
    /** Returns the next event. The result is empty if none comes within the timeout, or the watch is closed. */
    Optional<Event> poll(Duration timeout);

    /** Closes the watch. */
    @Override
    void close();
}
