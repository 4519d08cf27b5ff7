package fencepost.client;

/** What to mirror. A request is immutable: each setter returns a new request. */
public interface MirrorRequest {
    /** Selects only the keys, or only the leases. Default: both. */
    MirrorRequest kind(Kind kind);

    /** Starts the mirror, and returns at once. It connects in the background, so a refusal is thrown when you read it. */
    Mirror open();

    /** One of the two parts of a view. */
    enum Kind {
        /** The holders of leases. */
        LEASE,
        /** The keys. */
        KV
    }
}
