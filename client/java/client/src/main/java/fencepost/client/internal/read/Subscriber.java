package fencepost.client.internal.read;

import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;

/** Interprets the server-sent events of a {@link Subscription}, from one stream after another. */
interface Subscriber {
    /** What a subscription does after a stream has failed. */
    enum Retry {
        /** It opens the next stream without a pause. */
        NOW,
        /** It opens the next stream after the usual backoff. */
        AFTER_BACKOFF,
        /** It decides by its general rules, for refusals and outages. */
        UNDECIDED
    }

    /** Returns how many messages it has accepted, on all streams together. */
    long messages();

    /** Returns whether a new stream could replace the current one without a gap. */
    boolean canReconnect();

    /** Prepares for a new stream, and returns the request for it. */
    Request resume(Request request);

    /**
     * Handles one message, and throws if the stream can't go on. The parameters are the message's fields "event", "id"
     * and "data", each of which is null if it is missing.
     */
    void take(String name, String id, String data);

    /**
     * Is told why a stream has failed, and handles the errors that are peculiar to its route. To end the subscription,
     * it throws a FencepostException.
     *
     * @param node the stream's node, or null if none could be picked
     */
    Retry failed(Exception error, Node node);
}
