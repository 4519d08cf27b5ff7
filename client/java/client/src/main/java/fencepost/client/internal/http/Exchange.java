package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Allowance;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.ConnectException;
import java.net.NoRouteToHostException;
import java.security.cert.CertificateException;
import java.util.Objects;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.SSLException;

/**
 * One request and its response. The caller's thread polls for the response, so it can keep several exchanges open, and give
 * them up at any time. Only what can't be polled runs on a worker: connecting, and writing a long request.
 *
 * <p>The JDK's HttpClient would not do. Its timeout ends with the headers, it keeps to the first address of a name,
 * and it doesn't tell whether a failed request was sent.
 */
public final class Exchange implements AutoCloseable {
    /** A request of this size fits the empty send buffer of a socket, so writing it doesn't block. */
    private static final int SHORT_REQUEST_BYTES = 4096;
    /** For how long even a short poll goes on reading what has arrived. */
    private static final long BURST_MS = 20;
    private static final long STEP_MS = 250;
    /** For how long a handshake may go on, also if its request is given up. */
    private static final long HANDSHAKE_MS = 8000;

    private enum State { CONNECTING, SENT, CLOSED_UNSENT, CLOSED_SENT }

    private final Node node;
    private final Connection connection;
    private final Purpose purpose;
    private final long began = Time.now();
    private final ResponseParser parser = new ResponseParser();
    private final AtomicReference<State> state = new AtomicReference<>(State.CONNECTING);
    /** It is null if the caller's thread has written the request. */
    private Future<?> sending;
    /** It is null on a new connection, and once anything has arrived. */
    private Silence silence;
    private volatile Exception connectFailure;
    private volatile boolean written;
    private volatile boolean evicted;

    private Exchange(Node node, Connection connection, Purpose purpose) {
        this.node = node;
        this.connection = connection;
        this.purpose = purpose;
    }

    private static Exchange open(Node node, Connection connection, Purpose purpose) {
        Exchange exchange = new Exchange(node, connection, purpose);
        node.exchanges().add(exchange);
        if (purpose == Purpose.WAIT) {
            Descriptors.waitBegins(exchange);
        }
        return exchange;
    }

    static Exchange begin(Node node, Request request, long limitMs) throws NetworkException {
        Connection idle = node.takeIdle(request.purpose());
        if (idle != null) {
            Exchange exchange = beginOn(idle, node, request);
            exchange.silence = limitMs == Time.FOREVER ? null : new Silence(node, limitMs);
            return exchange;
        }
        byte[] bytes = request.encode(node.url());
        Exchange exchange = open(node, newConnection(node, request.purpose()), request.purpose());
        exchange.sending = Threads.start(() -> exchange.connectAndWrite(bytes));
        return exchange;
    }

    static Exchange beginOn(Connection idle, Node node, Request request) {
        byte[] bytes = request.encode(node.url());
        Exchange exchange = open(node, idle, request.purpose());
        if (bytes.length > SHORT_REQUEST_BYTES) {
            exchange.sending = Threads.start(() -> exchange.write(bytes));
        } else {
            exchange.write(bytes);
        }
        return exchange;
    }

    private static Connection newConnection(Node node, Purpose purpose) throws NetworkException {
        if (!Descriptors.mayConnect(purpose)) {
            throw shortage(false, null);
        }
        try {
            return new Connection(node.tls());
        } catch (IOException e) {
            if (purpose.urgent()) {
                Descriptors.makeRoom();
            }
            throw shortage(false, e);
        }
    }

    private static NetworkException shortage(boolean sent, IOException cause) {
        String why = cause == null ? "too many open files" : Log.describe(cause);
        return new NetworkException("this process has no descriptor left (" + why + "); raise ulimit -n",
                NetworkException.Kind.LOCAL, sent, cause);
    }

    private void connectAndWrite(byte[] bytes) {
        try {
            connection.connect(node.url(), node.address());
        } catch (IOException | RuntimeException e) {
            connectFailure = e;
            return;
        }
        write(bytes);
    }

    private void write(byte[] bytes) {
        if (!state.compareAndSet(State.CONNECTING, State.SENT)) {
            return;
        }
        try {
            connection.write(bytes);
            written = true;
        } catch (IOException e) {
            // A node can refuse a request before it has read all of it. Reading finds that answer, or else the failure.
        }
    }

    /** Returns whether the node may have read the request. Once the exchange is closed, that doesn't change. */
    public boolean sent() {
        State now = state.get();
        return now == State.SENT || now == State.CLOSED_SENT;
    }

    /** Returns whether the request is meant to stay open. */
    boolean waits() {
        return purpose == Purpose.WAIT;
    }

    /** Reads the whole answer, and returns null if the time is up first. */
    Answer await(long limitMs) throws NetworkException {
        Allowance allowance = new Allowance(limitMs, STEP_MS);
        Answer answer;
        do {
            answer = poll(allowance.stepMs());
        } while (answer == null && allowance.spend());
        return answer;
    }

    /** Waits for more of the response, up to the time. It returns the answer once that is whole, and else null. */
    public Answer poll(long timeoutMs) throws NetworkException {
        long end = Time.now() + Math.max(timeoutMs, BURST_MS);
        boolean arriving = read(timeoutMs);
        while (arriving && !parser.done() && Time.now() < end) {
            arriving = read(1);
        }
        if (!parser.done()) {
            return null;
        }
        node.noteAnswer();
        if (written && parser.reusable() && state.compareAndSet(State.SENT, State.CLOSED_SENT)) {
            node.giveBack(connection);
        }
        close();
        return take();
    }

    /** Like poll, for a stream. It returns the head with the new part of the body, and null until there is a head. */
    public Answer pollPart(long timeoutMs) throws NetworkException {
        read(timeoutMs);
        return parser.hasHead() ? take() : null;
    }

    private Answer take() {
        Answer answer = parser.take();
        if (!answer.header("fencepost-node").isEmpty()) {
            node.network().noteWorked();
        }
        return answer;
    }

    /** Returns whether the whole response has been read. */
    public boolean ended() {
        return parser.done();
    }

    /** Returns whether anything has arrived. */
    private boolean read(long timeoutMs) throws NetworkException {
        boolean arrived = receive(timeoutMs);
        if (arrived) {
            silence = null;
        } else if (silence != null) {
            silence.checkIfDue();
        }
        return arrived;
    }

    private boolean receive(long timeoutMs) throws NetworkException {
        if (sending != null && !Threads.await(sending, timeoutMs)) {
            if (Threads.interrupted()) {
                throw failure(new InterruptedIOException());
            }
            return false;
        }
        if (connectFailure != null || !sent()) {
            throw failure(Objects.requireNonNullElseGet(connectFailure, () -> new IOException("the request was not sent")));
        }
        try {
            return connection.read(parser, timeoutMs);
        } catch (IOException e) {
            throw failure(e);
        }
    }

    /** Closes the idle connections that the request's silence puts in doubt. The exchange stays open. */
    public void markOverdue() {
        if (silence != null) {
            silence.closeUnproven();
            silence = null;
        }
    }

    /** Closes the exchange, and returns the failure of a node that is silent. A handshake goes on, for a later request. */
    public NetworkException giveUp(String why) {
        markOverdue();
        boolean handshaking = sending != null && !sending.isDone() && connection.handshakeBegun();
        if (handshaking && state.compareAndSet(State.CONNECTING, State.CLOSED_UNSENT)) {
            node.background().start(this::finishHandshake, connection::close);
        }
        close();
        return new NetworkException(node + ": " + why, NetworkException.Kind.SILENT, sent(), null);
    }

    private void finishHandshake() {
        boolean connected = Threads.await(sending, began + HANDSHAKE_MS - Time.now()) && connectFailure == null;
        if (connected) {
            node.giveBack(connection);
        } else {
            connection.close();
        }
    }

    private NetworkException failure(Exception cause) {
        close();
        if (evicted) {
            return shortage(sent(), null);
        }
        if (Threads.interrupted()) {
            return new NetworkException("interrupted", NetworkException.Kind.LOCAL, sent(), null);
        }
        String text = Log.describe(cause);
        if (cause.getCause() instanceof CertificateException) {
            text = "its certificate is not accepted: " + text;
        }
        // This is the JDK's text for a peer that doesn't speak TLS. It could change, so we use it only to improve the
        // message.
        if (cause instanceof SSLException && text.matches("(?i).*unrecognized SSL message.*")) {
            text = "the server does not speak TLS: to use it unencrypted, write its endpoint with http://";
        }
        // With TLS 1.3, a server refuses our certificate after our side of the handshake, but before it reads the request.
        boolean refusedUs = cause instanceof SSLException && text.matches(".*Received fatal alert: (.*certificate.*|unknown_ca)");
        boolean unreachable = cause instanceof ConnectException || cause instanceof NoRouteToHostException;
        NetworkException.Kind kind = unreachable ? NetworkException.Kind.UNREACHABLE : NetworkException.Kind.BROKEN;
        return new NetworkException(node + ": " + text, kind, sent() && !refusedUs, cause);
    }

    void evict() {
        evicted = true;
        close();
    }

    /** Any thread may call this. */
    @Override
    public void close() {
        Descriptors.waitEnds(this);
        node.exchanges().remove(this);
        if (state.compareAndSet(State.CONNECTING, State.CLOSED_UNSENT) || state.compareAndSet(State.SENT, State.CLOSED_SENT)) {
            connection.close();
        }
    }
}
