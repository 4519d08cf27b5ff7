package fencepost.client;

import java.util.Map;

/**
 * An event of a lease or a key, as a {@link Watch} delivers it. Fields that don't apply to its kind are 0 or empty.
 *
 * @param index the index of its log entry, which the events of one transaction share
 * @param kind such as {@code granted}, {@code released}, {@code expired}, {@code put} or {@code deleted}
 * @param name the name of the lease
 * @param key the name of the key
 * @param holder the label of the holder
 * @param token the fencing token of the lease's holder, or of the key's writer
 * @param version the version of the key
 * @param reason why the lease has ended, or the write was refused
 * @param metadata the metadata that the holder gave when it acquired the lease
 */
public record Event(long index, String kind, String name, String key, String holder, long token, long version, String reason,
        Map<String, String> metadata) { }
