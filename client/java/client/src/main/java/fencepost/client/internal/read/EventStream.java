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

/** One stream of a watch, at one node. It always ends by an exception. */
final class EventStream {
    /** A live stream tells its position every 10 seconds. */
    private static final long SILENCE_MS = 25_000;
    private static final long STEP_MS = 500;

    private final Credentials credentials;
    private final Node node;
    private final Position position;
    private final String token;
    private final SSLContext tls;
    private final EventParser parser;
    private final Exchange exchange;
    private final ByteArrayOutputStream refusal = new ByteArrayOutputStream();
    private Allowance allowance;
    private boolean begun;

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

    /** Waits for more of the stream, for at most this long, and hands it to the position. */
    void read(long timeoutMs) throws NetworkException {
        credentials.refresh();
        if (credentials.tls() != tls && position.known()) {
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

    private void readHead(Answer part) {
        if (part == null) {
            return;
        }
        if (part.status() == 200 && part.header("content-type").startsWith("text/event-stream")) {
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
            throw (FencepostException) Failure.judge("watch", node, whole, 0).error();
        }
    }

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
