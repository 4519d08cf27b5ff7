package fencepost.client.internal.credentials;

import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Time;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The client's auth token: either a fixed string, or the content of a file that may be replaced while the client runs.
 *
 * <p>After a replacement, the file's token may be half written, or the nodes may not know it yet. The client learns
 * that only from a 401. So when the file's token is refused, the client falls back for a second to the last token that
 * a node accepted, and then tries the file's token again (rule C17 in docs/reference/clients.md).
 */
public final class Token {
    private static final int MAX_BYTES = 16 << 10;

    /** The fixed token. It is empty if there is a token file, or no token at all. */
    private final String fixed;
    /** The token file, or null for a fixed token. */
    private final Reloaded<String> file;
    /** Guards the fields below. */
    private final ReentrantLock lock = new ReentrantLock();
    /** The token to fall back to: the last one that a node accepted. It is empty if there is none yet. */
    private String accepted = "";
    /** Whether the file's token has ever changed. */
    private boolean replaced;
    /** The time of the first 401 since a token was last accepted or the file last changed, or 0 if there was none. */
    private long refusedAt;
    /** Until this time, requests carry the accepted token instead of the file's. */
    private long fallBackUntil;
    /** Whether a fallback was already reported since the file last changed. */
    private boolean warned;

    /**
     * Creates a fixed token, or one that is read from the path. Without either (an empty token and a null path), none
     * is sent.
     */
    public Token(String token, Path path) {
        fixed = token.strip();
        if (!visibleAscii(fixed)) {
            throw new IllegalArgumentException("a bearer token must be printable ASCII, without spaces or line breaks");
        }
        if (!fixed.isEmpty() && path != null) {
            throw new IllegalArgumentException(
                    "give a bearer token (FENCEPOST_AUTH_TOKEN) or a token file (FENCEPOST_AUTH_TOKEN_FILE), not both");
        }
        file = path == null ? null : new Reloaded<>("the token file", List.of(path), (texts, before) -> parse(texts.get(0)));
    }

    private static String parse(String content) throws GeneralSecurityException {
        String token = content.strip();
        if (token.isEmpty()) {
            throw new GeneralSecurityException("it is empty");
        }
        if (!visibleAscii(token)) {
            throw new GeneralSecurityException(
                    "it must have one token: visible ASCII characters, without a space" + Reloaded.ENCODING_HINT);
        }
        if (token.length() > MAX_BYTES) {
            throw new GeneralSecurityException("its token has " + token.length() + " bytes, and the limit is " + MAX_BYTES);
        }
        return token;
    }

    private static boolean visibleAscii(String text) {
        return text.chars().allMatch(c -> c >= '!' && c <= '~');
    }

    boolean hasFile() {
        return file != null;
    }

    /** Returns the token to send now, or the empty string if there is none. */
    String current() {
        if (file == null) {
            return fixed;
        }
        lock.lock();
        try {
            return Time.now() < fallBackUntil ? accepted : file.value();
        } finally {
            lock.unlock();
        }
    }

    /**
     * Rereads the file. If its token has changed, earlier refusals are forgotten, so the new token is tried
     * immediately.
     */
    void reload(Log log) {
        if (file == null || !file.reload(log)) {
            return;
        }
        lock.lock();
        try {
            replaced = true;
            refusedAt = 0;
            fallBackUntil = 0;
            warned = false;
        } finally {
            lock.unlock();
        }
    }

    /** Records that a node has accepted the token, which makes it the token to fall back to. */
    void accept(String token) {
        lock.lock();
        try {
            // The file's token is always recorded. Another token is recorded only while the file's has not been
            // accepted yet, so that a late answer to an old request does not bring the old token back.
            if (token.equals(file.value()) || !accepted.equals(file.value())) {
                accepted = token;
                refusedAt = 0;
            }
        } finally {
            lock.unlock();
        }
    }

    /**
     * Records that the token got a 401. If it is the file's token, and another token was accepted before, a fallback
     * begins. If it is the fallback token itself, the fallback ends.
     *
     * @return true for the first fallback since the file changed, so that the caller warns once
     */
    boolean refuse(String token) {
        lock.lock();
        try {
            if (refusedAt == 0) {
                refusedAt = Time.now();
            }
            if (token.equals(accepted)) {
                fallBackUntil = 0;
                return false;
            }
            // Start no fallback if there is nothing to fall back to, or if the refused token is no longer the file's.
            if (accepted.isEmpty() || !token.equals(file.value())) {
                return false;
            }
            // REREAD_MS is one second, the interval at which the file is reread.
            fallBackUntil = Time.now() + Credentials.REREAD_MS;
            boolean first = !warned;
            warned = true;
            return first;
        } finally {
            lock.unlock();
        }
    }

    /**
     * Returns whether a 401 may be due to a rotation: the file has changed or a token has worked before, and the
     * refusals have lasted for less than patienceMs.
     */
    boolean rotating(long patienceMs) {
        lock.lock();
        try {
            long refusedForMs = refusedAt == 0 ? 0 : Time.now() - refusedAt;
            return (replaced || !accepted.isEmpty()) && refusedForMs < patienceMs;
        } finally {
            lock.unlock();
        }
    }
}
