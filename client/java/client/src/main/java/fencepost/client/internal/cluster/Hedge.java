package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.runtime.Allowance;
import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.BooleanSupplier;

/**
 * A {@link Sender} that hedges: when an attempt times out, it stays open while the next attempt runs, and the first
 * answer to any of them is used. So a cluster that is merely slow can still answer a call (rule C18 in
 * docs/reference/clients.md). An attempt that has passed its timeout is called <em>overdue</em>.
 *
 * <p>Waiting is done in short steps, with an {@link Allowance}: a timeout that does not count pauses of this process.
 * Its {@code stepMs} is the length of the next step, and its {@code spend} returns false when the time is used up.
 */
public final class Hedge implements Sender {
    /** How long to wait for the newest attempt before checking the older ones, and whether the call was stopped. */
    private static final long STEP_MS = 100;

    /** An open attempt, with its exchange: the HTTP request in flight, which can be polled for the response. */
    private record Open(Attempt attempt, Exchange exchange) { }

    private final int maxOpen;
    /** The open attempts, oldest first. Another thread may close them. */
    private final Deque<Open> open = new ConcurrentLinkedDeque<>();
    /** The request's attempts that have timed out. They are kept here because a renewal makes one call for each attempt. */
    private final Unanswered unanswered = new Unanswered();
    /** Why the request's recent attempts have failed. They are kept here for the same reason. */
    private final Causes causes = new Causes();

    /** Creates a hedge that keeps at most maxOpen attempts open. It closes the oldest to make room for a new one. */
    public Hedge(int maxOpen) {
        this.maxOpen = maxOpen;
    }

    Unanswered unanswered() {
        return unanswered;
    }

    Causes causes() {
        return causes;
    }

    /**
     * Returns the answer to an earlier attempt if one has arrived. Otherwise it sends the new attempt, and returns the
     * first answer to any open attempt. It throws if the new attempt fails or becomes overdue, or if the call is
     * stopped.
     */
    @Override
    public Answered exchange(Attempt attempt, Request request, long limitMs, BooleanSupplier stopped) throws NetworkException {
        // null: the new attempt is not open yet, so all open attempts are polled.
        Answered earlier = pollOlder(null);
        if (earlier != null) {
            return earlier;
        }
        if (open.size() >= maxOpen) {
            close(open.peek());
        }
        Open newest = new Open(attempt, attempt.node().send(request, limitMs));
        open.add(newest);
        Allowance allowance = new Allowance(limitMs, STEP_MS);
        do {
            Answered answered = poll(newest, allowance.stepMs());
            if (answered == null) {
                answered = pollOlder(newest);
            }
            if (answered != null) {
                return answered;
            }
            if (stopped.getAsBoolean()) {
                close(newest);
                // LOCAL: the node is not to blame. The last arguments are whether the request was sent, and the cause.
                throw new NetworkException(attempt.node() + ": no answer before the call ended", NetworkException.Kind.LOCAL,
                        newest.exchange.sent(), null);
            }
        } while (allowance.spend());
        throw overdue(newest, limitMs);
    }

    /**
     * Returns the exception for an overdue attempt. If the request was sent, the attempt stays open. Otherwise it is
     * closed, which guarantees that it is never applied.
     */
    private NetworkException overdue(Open attempt, long limitMs) {
        String late = "no answer within " + limitMs + " ms";
        if (attempt.exchange.sent()) {
            // markOverdue closes idle connections that may be dead too. The exception means: timed out (SILENT), sent
            // (true).
            attempt.exchange.markOverdue();
            return new NetworkException(attempt.attempt.node() + ": " + late, NetworkException.Kind.SILENT, true, null);
        }
        open.remove(attempt);
        // giveUp closes the exchange, and returns the exception for a timeout.
        return attempt.exchange.giveUp(late);
    }

    /**
     * Waits for one attempt's answer, and returns null on timeout. An attempt that is answered or fails leaves the open
     * list.
     */
    private Answered poll(Open attempt, long timeoutMs) throws NetworkException {
        Answer answer;
        try {
            answer = attempt.exchange.poll(timeoutMs);
        } catch (NetworkException e) {
            open.remove(attempt);
            throw e;
        }
        if (answer == null) {
            return null;
        }
        open.remove(attempt);
        return new Answered(attempt.attempt, answer);
    }

    /**
     * Returns an answer that has arrived for an open attempt other than {@code newest}, or null. It ignores server
     * errors and network failures, because those attempts already counted as failed when they became overdue.
     */
    private Answered pollOlder(Open newest) {
        for (Open older : open) {
            try {
                // With a timeout of 1 ms, poll only takes an answer that has already arrived.
                Answered answered = older == newest ? null : poll(older, 1);
                if (answered == null) {
                    continue;
                }
                if (answered.answer().status() < 500) {
                    return answered;
                }
                // A slow node may have said what is wrong. A server error's message needs no name or size of the call.
                Node node = older.attempt.node();
                causes.add(node, Failure.judge("", node, answered.answer(), 0).error(), older.attempt.sent().elapsedMs());
            } catch (NetworkException e) {
                // That attempt has already counted as failed.
            }
        }
        return null;
    }

    private void close(Open attempt) {
        if (attempt != null) {
            open.remove(attempt);
            attempt.exchange.close();
        }
    }

    /** Closes all open attempts. The hedge can be used again. */
    public void close() {
        open.forEach(this::close);
        unanswered.clear();
        causes.clear();
    }
}
