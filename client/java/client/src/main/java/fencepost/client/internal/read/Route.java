package fencepost.client.internal.read;

import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;

/**
 * What a {@link Subscription} requests, and how long it waits.
 *
 * @param what names the call in errors, such as "watch"
 * @param path the percent-encoded path, including the query
 * @param patienceMs how long the request is retried before its first message. After that, it is retried forever
 * @param silenceMs a stream that is silent for this long counts as dead
 * @param signOfLife what ends a silence
 */
record Route(String what, String path, long patienceMs, long silenceMs, SignOfLife signOfLife) {
    enum SignOfLife { COMPLETE_MESSAGE, ANY_BYTE }

    Request request() {
        // The purpose WAIT marks a request that stays open for long.
        return Request.of("GET", path).header("Accept", "text/event-stream").purpose(Purpose.WAIT);
    }
}
