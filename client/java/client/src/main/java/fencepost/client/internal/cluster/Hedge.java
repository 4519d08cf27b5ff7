package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.runtime.Allowance;
import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.BooleanSupplier;

/** Keeps overdue attempts open beside the next one, so that a slow answer still counts (C18). */
public final class Hedge implements Sender {
    private static final long STEP_MS = 100;

    private record Open(Attempt attempt, Exchange exchange) { }

    private final int maxOpen;
    /** The oldest first. Another thread may close them. */
    private final Deque<Open> open = new ConcurrentLinkedDeque<>();

    /** Beyond so many attempts, it closes the oldest. */
    public Hedge(int maxOpen) {
        this.maxOpen = maxOpen;
    }

    /** Returns the first answer to any open attempt. It throws if the new one fails or is overdue. */
    @Override
    public Answered exchange(Attempt attempt, Request request, long limitMs, BooleanSupplier stopped) throws NetworkException {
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
                throw new NetworkException(attempt.node() + ": no answer before the call ended", NetworkException.Kind.LOCAL,
                        newest.exchange.sent(), null);
            }
        } while (allowance.spend());
        throw overdue(newest, limitMs);
    }

    /** An attempt that has no connection yet is closed, so that it is sure not to be applied. */
    private NetworkException overdue(Open attempt, long limitMs) {
        String late = "no answer within " + limitMs + " ms";
        if (attempt.exchange.sent()) {
            attempt.exchange.markOverdue();
            return new NetworkException(attempt.attempt.node() + ": " + late, NetworkException.Kind.SILENT, true, null);
        }
        open.remove(attempt);
        return attempt.exchange.giveUp(late);
    }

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

    /** The failure of an older attempt is no news, so this skips it. */
    private Answered pollOlder(Open newest) {
        for (Open older : open) {
            try {
                Answered answered = older == newest ? null : poll(older, 1);
                if (answered != null && answered.answer().status() < 500) {
                    return answered;
                }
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

    /** Closes what is open. The hedge can be used again. */
    public void close() {
        open.forEach(this::close);
    }
}
