package fencepost.client.internal.lease;

import fencepost.client.Lease;
import fencepost.client.Operation;
import fencepost.client.internal.json.Json;
import java.util.Base64;
import java.util.Map;
import java.util.Objects;

/**
 * Implements {@link Operation}: one operation on a key, which is sent alone or in a transaction. Components that were
 * not set are null.
 *
 * @param op the API's name for the operation: put, delete, fence or check
 * @param version the version that the key must have
 * @param unowned whether a key that this put creates is open, so that no lease owns it
 * @param lease the lease that writes the key, from {@link #under}
 */
public record TxnOperation(String op, String key, byte[] value, Long version, String mediaType, boolean unowned, Lease lease)
        implements Operation {
    /** Creates an operation without a version condition, a media type or a lease. The value is null except for a put. */
    public static Operation of(String op, String key, byte[] value) {
        return new TxnOperation(op, Objects.requireNonNull(key, "key"), value, null, null, false, null);
    }

    @Override
    public Operation ifVersion(long expected) {
        if (expected < 0) {
            throw new IllegalArgumentException("a version can't be negative: " + expected);
        }
        return new TxnOperation(op, key, value, expected, mediaType, unowned, lease);
    }

    @Override
    public Operation contentType(String contentType) {
        return new TxnOperation(op, key, value, version, Objects.requireNonNull(contentType, "contentType"), unowned, lease);
    }

    @Override
    public Operation open() {
        return new TxnOperation(op, key, value, version, mediaType, true, lease);
    }

    @Override
    public Operation under(Lease writer) {
        // HeldLease is the client's own implementation of Lease.
        if (!(writer instanceof HeldLease)) {
            throw new IllegalArgumentException("an operation needs a lease that a client has acquired");
        }
        return new TxnOperation(op, key, value, version, mediaType, unowned, writer);
    }

    /** Returns the operation as an element of a transaction's JSON body. */
    Map<String, Object> document() {
        String encoded = value == null ? null : Base64.getEncoder().encodeToString(value);
        // Json.object takes alternating names and values, and leaves out a field whose value is null.
        return Json.object("op", op, "key", key, "value_base64", encoded, "if_version", version, "content_type", mediaType,
                "open", unowned ? true : null);
    }

    @Override
    public String toString() {
        return op + " " + key;
    }
}
