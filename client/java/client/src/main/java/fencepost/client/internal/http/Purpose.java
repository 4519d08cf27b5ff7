package fencepost.client.internal.http;

/**
 * What a request is for. Releases and renewals are <em>urgent</em>: when the process runs out of file descriptors, the
 * connections of waits are closed for them (rule C20 in docs/reference/clients.md).
 */
public enum Purpose {
    /** A request that stays open for long: a queued acquire, or a watch. */
    WAIT,
    /** An ordinary request. */
    CALL,
    /** A background request: a probe or ping of a node, or a poll of the member list. */
    CHECK,
    /** The release of a lease, or the cancellation of an acquire. */
    RELEASE,
    RENEWAL;

    boolean urgent() {
        return this == RELEASE || this == RENEWAL;
    }
}
