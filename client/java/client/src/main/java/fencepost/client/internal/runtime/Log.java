package fencepost.client.internal.runtime;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Logs the warnings of one client to the System.Logger "fencepost". If that logger throws, they go to stderr instead. */
public final class Log {
    private static final long REPEAT_AFTER_MS = 300_000;
    private static final int MAX_TOPICS = 256;

    /** When each topic was last logged. */
    private final Map<String, Long> topics = new ConcurrentHashMap<>();

    /** Returns the error's message, or its class name if it has none. */
    public static String describe(Throwable error) {
        String message = error.getMessage();
        return message == null ? error.getClass().getName() : message;
    }

    public void warn(String message) {
        warn(message, null);
    }

    /** Logs a warning with a stack trace. */
    public void warn(String message, Throwable thrown) {
        try {
            System.getLogger("fencepost").log(System.Logger.Level.WARNING, message, thrown);
        } catch (RuntimeException | LinkageError e) {
            System.err.println("fencepost: " + message + " (the logger failed: " + describe(e) + ")");
        }
    }

    /**
     * Logs a warning that many calls may run into repeatedly, at most once in five minutes for each topic.
     *
     * @param topic identifies the warnings that count as the same one; it is not logged
     */
    public void repeated(String topic, String message) {
        long now = Time.now();
        topics.values().removeIf(logged -> now - logged >= REPEAT_AFTER_MS);
        // This bounds the memory. The price is that some warnings are repeated early.
        if (topics.size() >= MAX_TOPICS) {
            topics.clear();
        }
        if (topics.putIfAbsent(topic, now) == null) {
            warn(message);
        }
    }
}
