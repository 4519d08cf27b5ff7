package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import fencepost.client.internal.cluster.Failure;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.runtime.Allowance;
import java.io.ByteArrayOutputStream;
import javax.net.ssl.SSLContext;

/**
 * One HTTP request of a watch, to one node, whose response is a stream of server-sent events. The stream has no normal
 * end: sooner or later {@link #read} throws, and the {@link Watcher} then decides whether to open another.
 *
 * <p>The watch's {@link Position} outlives the stream. It records how far the watch has read, and queues the events.
 */
final class EventStream {
    /** A stream without a message for this long counts as dead. A healthy node sends its position every 10 seconds. */
    private static final long SILENCE_MS = 25_000;
    /** The longest time for which one call of {@link #read} waits for data. */
    private static final long STEP_MS = 500;

    private final Credentials credentials;
    private final Node node;
    private final Position position;
    /** The auth token and the TLS context with which the request was sent. */
    private final String token;
    private final SSLContext tls;
    private final EventParser parser;
    /** The open HTTP request. Its {@code pollPart} returns the newly arrived part of the response. */
    private final Exchange exchange;
    /** Collects the body if the response is not an event stream, but an error. */
    private final ByteArrayOutputStream refusal = new ByteArrayOutputStream();
    /**
     * The timeout: first for the response to begin, and then for the next message. It does not count pauses of this
     * process, and is used up in steps: {@code spend} returns false when nothing is left.
     */
    private Allowance allowance;
    /** Whether the headers of an event stream have arrived. */
    private boolean begun;

    /** Sends the request, to continue from the position. The node has limitMs to begin its response. */
    EventStream(Credentials credentials, Node node, Request request, Position position, long limitMs) throws NetworkException {
        credentials.refresh();
        this.credentials = credentials;
        this.node = node;
        this.position = position;
        this.token = credentials.token();
        this.tls = credentials.tls();
        this.parser = new EventParser(position);
        this.allowance = new Allowance(limitMs, STEP_MS);
        this.exchange = node.send(position.resume(request).bearer(token), limitMs);
    }

    long messages() {
        return parser.messages();
    }

    /** Waits up to the timeout for more of the stream, and passes complete messages to the position. */
    void read(long timeoutMs) throws NetworkException {
        credentials.refresh();
        // refresh() has reread the credential files. If the TLS files have changed, fail, so that the watch reconnects
        // with the new ones. But wait until the position is known, which a new stream needs to resume without a gap.
        if (credentials.tls() != tls && position.known()) {
            // LOCAL: the node is not to blame. true: the request was sent.
            throw new NetworkException("the TLS files have changed", NetworkException.Kind.LOCAL, true, null);
        }
        long stepMs = Math.max(1, Math.min(timeoutMs, allowance.stepMs()));
        if (begun) {
            take(exchange.pollPart(stepMs));
        } else {
            readHead(exchange.pollPart(stepMs));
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
            allowance = new Allowance(SILENCE_MS, STEP_MS);
            take(part);
            return;
        }
        refusal.writeBytes(part.body());
        if (exchange.ended() || refusal.size() > 1 << 20) {
            credentials.note(token, part.status());
            Answer whole = new Answer(part.status(), part.headers(), refusal.toByteArray());
            // judge turns the error answer into an exception. 0 is the size of the request's body.
            throw (FencepostException) Failure.judge("watch", node, whole, 0).error();
        }
    }

    /** Parses the next part of the stream, and restarts the timeout if the part has completed a message. */
    private void take(Answer part) {
        long before = parser.messages();
        parser.feed(part.body());
        if (parser.messages() > before) {
            allowance = new Allowance(SILENCE_MS, STEP_MS);
        }
        if (exchange.ended()) {
            throw new FencepostException(node + ": the stream has ended");
        }
    }

    void close() {
        exchange.close();
    }
}
