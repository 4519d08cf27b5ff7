package fencepost.client;

import fencepost.client.internal.http.Names;
import fencepost.client.internal.lease.TxnOperation;

/** One step of a transaction ({@link Lease#txn(Operation...)}). It is immutable: each setter returns a new operation. */
public interface Operation {
    /** Writes a key. */
    static Operation put(String key, byte[] value) {
        return TxnOperation.of("put", key, value.clone());
    }

    /** Writes text to a key as UTF-8. */
    static Operation put(String key, String value) {
        return TxnOperation.of("put", key, Names.utf8(value));
    }

    /** Deletes a key. */
    static Operation delete(String key) {
        // The last argument is the value, which only a put has.
        return TxnOperation.of("delete", key, null);
    }

    /** Raises the watermark of a key to the lease's token, which shuts out earlier holders. The value stays as it is. */
    static Operation fence(String key) {
        return TxnOperation.of("fence", key, null);
    }

    /** Changes nothing, but refuses the transaction unless the key has this version. Version 0 means that it has no value. */
    static Operation check(String key, long version) {
        return TxnOperation.of("check", key, null).ifVersion(version);
    }

    /**
     * Adds a condition: the transaction is refused with {@code version_mismatch} unless the key has this version.
     * Version 0 means that the key must have no value.
     */
    Operation ifVersion(long version);

    /** Sets a media type that a put stores with the value. */
    Operation contentType(String contentType);

    /** If this put creates the key, makes it an open key: one that no lease owns, so that any lease may write it. */
    Operation open();

    /** Sets the lease that writes this key, for {@link Fencepost#txn}. */
    Operation under(Lease lease);
}
