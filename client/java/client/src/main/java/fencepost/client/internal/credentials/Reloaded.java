package fencepost.client.internal.credentials;

import fencepost.client.internal.runtime.Log;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;

/**
 * A value that is parsed from one or more files, and can be reloaded when they change. If the files become unreadable
 * or invalid, the last good value stays in use.
 *
 * @param <T> the type of the value
 */
public final class Reloaded<T> {
    /** Ends the error for text that a parser doesn't recognize. PowerShell's {@code >} writes UTF-16. */
    static final String ENCODING_HINT = "; if the file is in UTF-16, save it as UTF-8";

    private static final int MAX_FILE_BYTES = 4 << 20;

    /** Describes the files in messages, such as "the CA file /etc/ca.pem". */
    private final String what;
    private final List<Path> paths;
    private final Parser<T> parser;
    /** Set if a path is not a regular file. A pipe, for example, can be read only once. */
    private final boolean readOnce;
    private volatile T value;
    /** The contents from which the value was parsed, one string for each path. */
    private List<String> texts;
    /** The number of consecutive reloads that have failed. */
    private int failures;

    interface Parser<T> {
        /**
         * Parses the files' contents. An error must not quote them, because they may be secret.
         *
         * @param before the value in use, or null at the first read
         */
        T parse(List<String> texts, T before) throws GeneralSecurityException;
    }

    /** Reads the files for the first time, and throws an IllegalArgumentException if they can't be used. */
    Reloaded(String what, List<Path> paths, Parser<T> parser) {
        for (Path path : paths) {
            // Catch a secret that was given in place of a path, because the errors below would show it. The auth tokens
            // that fencepost generates begin with "fp_".
            if ((path.toString().startsWith("fp_") || path.toString().contains("-----BEGIN")) && !Files.exists(path)) {
                throw new IllegalArgumentException(what + " must be the path of a file, not a token or PEM text");
            }
        }
        // Symbolic links are not resolved, because a rotation may change where they point.
        this.paths = paths.stream().map(Path::toAbsolutePath).toList();
        this.what = what + " " + this.paths.stream().map(Path::toString).collect(Collectors.joining(" with "));
        this.parser = parser;
        this.readOnce = !this.paths.stream().allMatch(Files::isRegularFile);
        try {
            texts = read();
            value = parser.parse(texts, null);
        } catch (IOException | GeneralSecurityException e) {
            throw new IllegalArgumentException(this.what + ": " + describe(e), e);
        }
    }

    T value() {
        return value;
    }

    /**
     * Rereads the files, and returns whether the value has changed. It compares the contents, because a file can change
     * without a change of its size or modification time.
     */
    boolean reload(Log log) {
        if (readOnce) {
            return false;
        }
        T before = value;
        try {
            List<String> latest = read();
            if (!latest.equals(texts)) {
                value = parser.parse(latest, before);
                texts = latest;
            }
            failures = 0;
        } catch (IOException | GeneralSecurityException e) {
            failures++;
            // Warn once, at the second failure. The first may only mean that the files were being replaced just then.
            if (failures == 2) {
                log.warn(what + " can't be used, so its last good content stays in use: " + describe(e));
            }
        }
        return !value.equals(before);
    }

    private List<String> read() throws IOException {
        List<String> contents = new ArrayList<>();
        for (Path path : paths) {
            try (InputStream in = Files.newInputStream(path)) {
                byte[] bytes = in.readNBytes(MAX_FILE_BYTES + 1);
                if (bytes.length > MAX_FILE_BYTES) {
                    throw new IOException("it is larger than the limit of " + MAX_FILE_BYTES + " bytes");
                }
                String text = new String(bytes, StandardCharsets.UTF_8);
                contents.add(text.startsWith("\uFEFF") ? text.substring(1) : text); // drops a byte order mark
            }
        }
        return contents;
    }

    private static String describe(Exception e) {
        if (e instanceof NoSuchFileException) {
            return "no such file";
        }
        return e instanceof AccessDeniedException ? "permission denied" : Log.describe(e);
    }
}
