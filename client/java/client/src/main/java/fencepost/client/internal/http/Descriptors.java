package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Time;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Manages the process's file descriptors, which all its clients share.
 *
 * <p>Each <em>wait</em> (a queued acquire or a watch) keeps a connection open, so many waits can use up the
 * descriptors. Renewals and releases are <em>urgent</em>, and must still be able to connect. If one finds no
 * descriptor, some waits are closed for it, and other requests may not open connections for a moment (rule C20 in
 * docs/reference/clients.md).
 */
public final class Descriptors {
    /** How many files the process may open, or Integer.MAX_VALUE if the limit is unknown. */
    public static final int LIMIT = readLimit();

    /** How many waits each call of {@link #makeRoom} closes. */
    private static final int CLOSED_AT_ONCE = 4;
    /** For how long after {@link #makeRoom} only urgent requests may open connections. */
    private static final long RESERVED_MS = 1000;
    /** The open HTTP requests of all waits in the process. */
    private static final Set<Exchange> WAITS = ConcurrentHashMap.newKeySet();
    /** Until this time, on the monotonic clock, only urgent requests may open connections. */
    private static final AtomicLong RESERVED_UNTIL = new AtomicLong();

    private Descriptors() { }

    private static int readLimit() {
        try {
            Matcher limit = Pattern.compile("Max open files +(\\d{1,9}) ").matcher(Files.readString(Path.of("/proc/self/limits")));
            return limit.find() ? Integer.parseInt(limit.group(1)) : Integer.MAX_VALUE;
        } catch (IOException notLinux) {
            return Integer.MAX_VALUE;
        }
    }

    /** Returns whether the process uses at least this fraction of LIMIT. Without Linux's /proc, it returns false. */
    public static boolean usedAtLeast(double part) {
        int count = (int) (part * LIMIT);
        // Descriptors are numbered, and the kernel always assigns the lowest free number. So if descriptor number count
        // is not open, almost certainly fewer than count are in use. This shortcut nearly always saves listing the
        // directory.
        if (!new File("/proc/self/fd/" + count).exists()) {
            return false;
        }
        String[] open = new File("/proc/self/fd").list();
        // The listing itself needs a descriptor, so a failure (null) counts as a shortage.
        return open == null || open.length >= count;
    }

    static void waitBegins(Exchange wait) {
        WAITS.add(wait);
    }

    static void waitEnds(Exchange wait) {
        WAITS.remove(wait);
    }

    /** Returns whether a request may open a new connection now. */
    static boolean mayConnect(Purpose purpose) {
        return purpose.urgent() || Time.now() >= RESERVED_UNTIL.get();
    }

    /**
     * Closes a few waits, because an urgent request got no descriptor. The caller of each closed wait gets an error,
     * and retries. An acquire keeps its idempotency key for that retry.
     */
    static void makeRoom() {
        RESERVED_UNTIL.set(Time.now() + RESERVED_MS);
        WAITS.stream().limit(CLOSED_AT_ONCE).forEach(Exchange::evict);
    }
}
