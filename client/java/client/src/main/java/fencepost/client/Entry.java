package fencepost.client;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Objects;

/** A key of the key-value store, with its value. It is immutable. */
public final class Entry {
    private final KeyInfo info;
    private final byte[] value;

    /** Creates an entry with a copy of the value. */
    public Entry(KeyInfo info, byte[] value) {
        this.info = Objects.requireNonNull(info, "info");
        this.value = value.clone();
    }

    /** Returns the key's name and metadata, such as its version and its owner. */
    public KeyInfo info() {
        return info;
    }

    /** Returns the key's version, which you can pass to {@link Operation#ifVersion}. */
    public long version() {
        return info.version();
    }

    /** Returns a copy of the value. */
    public byte[] value() {
        return value.clone();
    }

    /** Returns the value, read as UTF-8. */
    public String text() {
        return new String(value, StandardCharsets.UTF_8);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Entry entry && info.equals(entry.info) && Arrays.equals(value, entry.value);
    }

    @Override
    public int hashCode() {
        return info.hashCode();
    }

    @Override
    public String toString() {
        return info.key() + " (version " + info.version() + ", " + value.length + " bytes)";
    }
}
