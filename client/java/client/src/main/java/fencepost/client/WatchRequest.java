package fencepost.client;

/** Which events to watch. A request is immutable: each setter returns a new request. */
public interface WatchRequest {
    /**
     * Sets the log index at which the watch starts, such as a key's version plus 1. By default, it starts with the
     * events that happen after the call of {@link #open}.
     */
    WatchRequest from(long index);

    /** Selects some kinds of events. Default: all. */
    WatchRequest kinds(Kind... kinds);

    /** Includes the events of renewals, which are left out by default because there are many. */
    WatchRequest withRenewals();

    /** Connects, and returns the watch once it has begun. */
    Watch open();

    /** A group of events. */
    enum Kind {
        /** What happens to leases. */
        LEASE,
        /** What happens to keys. */
        KV,
        /** Writes that were refused. */
        REFUSED
    }
}
