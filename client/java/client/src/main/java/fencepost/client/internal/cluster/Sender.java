package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Request;
import java.util.function.BooleanSupplier;

/**
 * Sends the attempts of a {@link Call}, and waits for their answers. Most calls use {@link Hedge}, which keeps a
 * timed-out attempt open in case its answer comes late. Acquires use {@code AcquireSender}, which can wait in a lease's
 * queue.
 */
public interface Sender {
    /** An answer, and the attempt that it belongs to. */
    record Answered(Attempt attempt, Answer answer) { }

    /**
     * Sends one attempt, and returns an answer, which may belong to an earlier attempt of the call.
     *
     * <p>Only for an acquire that is waiting in a lease's queue, the result can be null. That means that it is time to
     * send the request again, or that the call was stopped.
     *
     * @param limitMs the timeout of the attempt
     * @param stopped reports whether the call was stopped; the sender polls it while it waits
     */
    Answered exchange(Attempt attempt, Request request, long limitMs, BooleanSupplier stopped) throws NetworkException;
}
