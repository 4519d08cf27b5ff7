package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import fencepost.client.internal.cluster.Failure;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Allowance;
import fencepost.client.internal.runtime.Time;
import java.io.ByteArrayOutputStream;
import javax.net.ssl.SSLContext;

/**
 * One HTTP request to one node, whose response is a stream of server-sent events. The stream has no normal end: sooner
 * or later {@link #read} throws, and the {@link Subscription} then decides whether to open another.
 *
 * <p>The {@link Subscriber}, which gets the messages, outlives the stream.
 */
final class EventStream {
    /** The longest time for which one call of {@link #read} waits for data. */
    private static final long STEP_MS = 500;

    private final Credentials credentials;
    private final Node node;
    private final Route route;
    private final Subscriber subscriber;
    /** The auth token and the TLS context with which the request was sent. */
    private final String token;
    private final SSLContext tls;
    private final EventParser parser;
    /** The open HTTP request. Its {@code pollPart} returns the newly arrived part of the response. */
    private final Exchange exchange;
    /** Collects the body if the response is not an event stream, but an error. */
    private final ByteArrayOutputStream refusal = new ByteArrayOutputStream();
    /**
     * The timeout: first for the response to begin, and then for the next sign of life. It does not count pauses of
     * this process, and is used up in steps: {@code spend} returns false when nothing is left.
     */
    private Allowance allowance;
    /** Whether the headers of an event stream have arrived. */
    private boolean begun;
    /** When the stream began, or last delivered anything. */
    private long heardAt;

    /** Sends the request. The node has limitMs to begin its response. */
    EventStream(Credentials credentials, Node node, Route route, Subscriber subscriber, long limitMs) throws NetworkException {
        credentials.refresh();
        this.credentials = credentials;
        this.node = node;
        this.route = route;
        this.subscriber = subscriber;
        this.token = credentials.token();
        this.tls = credentials.tls();
        this.parser = new EventParser(subscriber);
        this.allowance = new Allowance(limitMs, STEP_MS);
        this.exchange = node.send(subscriber.resume(route.request()).bearer(token), limitMs);
    }

    /** Waits up to the timeout for more of the stream, and passes complete messages to the subscriber. */
    void read(long timeoutMs) throws NetworkException {
        credentials.refresh();
        // refresh() has reread the credential files. If the TLS files have changed, fail, so that the next stream
        // uses the new ones. But a watch must first know its position, which it needs to resume without a gap.
        if (credentials.tls() != tls && subscriber.canReconnect()) {
            // LOCAL: the node is not to blame. true: the request was sent.
            throw new NetworkException("the TLS files have changed", NetworkException.Kind.LOCAL, true, null);
        }
        long stepMs = Math.max(1, Math.min(timeoutMs, allowance.stepMs()));
        if (begun) {
            take(exchange.pollPart(stepMs));
        } else {
            readHead(exchange.pollPart(stepMs));
        }
        // This comes after the read, because a slow program may have left bytes unread that the node has delivered.
        if (begun && heardAt < node.overtakenAt()) {
            throw exchange.giveUp("the stream is silent, and another node has answered a call in this one's place");
        }
        if (!allowance.spend()) {
            throw exchange.giveUp(begun ? "the stream is silent" : "no answer in time");
        }
    }

    /**
     * Handles the start of the response, which is null until the headers have arrived. An event stream begins here. Any
     * other response is an error: its body is collected until it ends or exceeds 1 MiB, and then an exception is
     * thrown.
     */
    private void readHead(Answer part) {
        if (part == null) {
            return;
        }
        if (part.status() == 200 && part.header("content-type").startsWith("text/event-stream")) {
            // Record that the node has accepted the auth token.
            credentials.note(token, part.status());
            begun = true;
            heardAt = Time.now();
            allowance = new Allowance(route.silenceMs(), STEP_MS);
            take(part);
            return;
        }
        refusal.writeBytes(part.body());
        if (exchange.ended() || refusal.size() > 1 << 20) {
            credentials.note(token, part.status());
            Answer whole = new Answer(part.status(), part.headers(), refusal.toByteArray());
            // judge turns the error answer into an exception. 0 is the size of the request's body.
            throw (FencepostException) Failure.judge(route.what(), node, whole, 0).error();
        }
    }

    /** Parses the next part of the stream, and restarts the timeout if the part is a sign of life. */
    private void take(Answer part) {
        boolean delivered = part.body().length > 0;
        if (delivered) {
            heardAt = Time.now();
        }
        long before = subscriber.messages();
        parser.feed(part.body());
        boolean alive = route.signOfLife() == Route.SignOfLife.ANY_BYTE ? delivered : subscriber.messages() > before;
        if (alive) {
            allowance = new Allowance(route.silenceMs(), STEP_MS);
        }
        if (exchange.ended()) {
            throw new FencepostException(node + ": the stream has ended");
        }
    }

    void close() {
        exchange.close();
    }
}
