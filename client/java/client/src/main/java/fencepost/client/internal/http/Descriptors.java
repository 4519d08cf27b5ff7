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

/** The file descriptors of the process, which all its clients share. */
public final class Descriptors {
    /** How many files the process may open. */
    public static final int LIMIT = readLimit();

    private static final int CLOSED_AT_ONCE = 4;
    /** For how long other requests leave alone the room that was made for an urgent one. */
    private static final long RESERVED_MS = 1000;
    private static final Set<Exchange> WAITS = ConcurrentHashMap.newKeySet();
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

    /** Returns whether the process uses at least this part of its descriptors, as far as the system says. */
    public static boolean usedAtLeast(double part) {
        int count = (int) (part * LIMIT);
        if (!new File("/proc/self/fd/" + count).exists()) {
            return false; // the lowest free number is handed out, so this saves nearly all listings
        }
        String[] open = new File("/proc/self/fd").list();
        return open == null || open.length >= count;
    }

    static void waitBegins(Exchange wait) {
        WAITS.add(wait);
    }

    static void waitEnds(Exchange wait) {
        WAITS.remove(wait);
    }

    static boolean mayConnect(Purpose purpose) {
        return purpose.urgent() || Time.now() >= RESERVED_UNTIL.get();
    }

    /** Closes some waits for an urgent request that got no descriptor. They are sent again under their keys. */
    static void makeRoom() {
        RESERVED_UNTIL.set(Time.now() + RESERVED_MS);
        WAITS.stream().limit(CLOSED_AT_ONCE).forEach(Exchange::evict);
    }
}
