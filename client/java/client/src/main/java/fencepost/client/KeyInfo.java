package fencepost.client;

/**
 * The name and metadata of an existing key, without its value.
 *
 * @param key its name
 * @param version the log index of its last write
 * @param token the token of its last writer
 * @param watermark the lowest token that may still write it
 * @param contentType the media type of its value
 * @param lease the lease that owns it, or the empty string if it has no owner
 */
public record KeyInfo(String key, long version, long token, long watermark, String contentType, String lease) { }
