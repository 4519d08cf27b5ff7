package fencepost.client;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * What was under a prefix at one moment. The views of a {@link Mirror} are immutable, and their maps have no particular
 * order.
 *
 * @param keys the keys, by their full names
 * @param leases the holders of each lease, in the order of their tokens. A lease that nobody holds is left out
 * @param index the log index at which the cluster had this state
 * @param current false while the mirror is not connected. The view is then the last one that was known
 */
public record MirrorView(Map<String, Key> keys, Map<String, List<Holder>> leases, long index, boolean current) {
    /**
     * A key's value. It is immutable.
     *
     * @param value its bytes
     * @param contentType its media type, or the empty string if none was given
     * @param version the log index of its last write
     */
    public record Key(byte[] value, String contentType, long version) {
        /** Creates a key with a copy of the value. */
        public Key {
            value = value.clone();
        }

        /** Returns a copy of the value. */
        @Override
        public byte[] value() {
            return value.clone();
        }

        /** Returns the value, read as UTF-8. */
        public String text() {
            return new String(value, StandardCharsets.UTF_8);
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Key key && version == key.version && Objects.equals(contentType, key.contentType)
                    && Arrays.equals(value, key.value);
        }

        @Override
        public int hashCode() {
            return Long.hashCode(version);
        }

        @Override
        public String toString() {
            return "version " + version + ", " + value.length + " bytes";
        }
    }

    /**
     * One holder of a lease.
     *
     * @param holder its label
     * @param token its fencing token
     * @param metadata the metadata that it gave when it acquired the lease
     */
    public record Holder(String holder, long token, Map<String, String> metadata) { }
}
