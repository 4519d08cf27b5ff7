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
 * One HTTP request and its response, on one connection. The caller's thread polls for the response, so one thread can
 * keep several exchanges open, and abandon them at any time. Only the steps that can't be polled run on a worker
 * thread: connecting, and writing a long request.
 *
 * <p>The JDK's HttpClient is not suitable. Its timeout covers only the headers, it uses only the first address of a
 * host name, and it doesn't report whether a failed request was sent.
 *
 * <p>A reused connection may be dead because a NAT has dropped it. {@link Silence} handles that: while no response
 * arrives, it has another node pinged, and at the timeout it closes the idle connections that may be dead too.
 *
 * <p>The exceptions here are {@link NetworkException}s. Their arguments are the message, the kind, whether the request
 * may have been sent, and the cause. The kind LOCAL means that the fault is in this process, and SILENT means a
 * timeout.
 */
public final class Exchange implements AutoCloseable {
    /** A request of this size fits the empty send buffer of a socket, so writing it doesn't block. */
    private static final int SHORT_REQUEST_BYTES = 4096;
    /** While data keeps arriving, a poll continues to read for at least this long, even if its timeout is shorter. */
    private static final long BURST_MS = 20;
    /** The longest single wait in {@link #await}. */
    private static final long STEP_MS = 250;
    /** How long after the start of the exchange a TLS handshake may continue in the background: see {@link #giveUp}. */
    private static final long HANDSHAKE_MS = 8000;

    /**
     * CONNECTING lasts until just before the first byte of the request is written, also on a reused connection. Then
     * comes SENT. The two closed states record which of these the exchange was in when it was closed.
     */
    private enum State { CONNECTING, SENT, CLOSED_UNSENT, CLOSED_SENT }

    private final Node node;
    private final Connection connection;
    /** What the request is for. WAIT is a queued acquire or a watch; renewals and releases are "urgent". */
    private final Purpose purpose;
    private final long began = Time.now();
    private final ResponseParser parser = new ResponseParser();
    private final AtomicReference<State> state = new AtomicReference<>(State.CONNECTING);
    /** The worker's task that connects or writes the request. It is null if the caller's thread has written the request. */
    private Future<?> sending;
    /**
     * Checks, while no response arrives on a reused connection, whether the network has dropped the idle connections.
     * It is null on a new connection, for a request without a timeout, and once anything has arrived.
     */
    private Silence silence;
    private volatile Exception connectFailure;
    /** Whether the whole request was written. */
    private volatile boolean written;
    /** Whether the exchange was closed to free its file descriptor for a renewal or a release. */
    private volatile boolean evicted;

    private Exchange(Node node, Connection connection, Purpose purpose) {
        this.node = node;
        this.connection = connection;
        this.purpose = purpose;
    }

    private static Exchange open(Node node, Connection connection, Purpose purpose) {
        Exchange exchange = new Exchange(node, connection, purpose);
        node.exchanges().add(exchange);
        // Register the wait, so that it can be closed (evicted) if an urgent request finds no file descriptor.
        if (purpose == Purpose.WAIT) {
            Descriptors.waitBegins(exchange);
        }
        return exchange;
    }

    /**
     * Starts to send a request, on an idle connection if the node has one, and otherwise on a new connection. It does
     * not block.
     *
     * @param limitMs the timeout that the caller will apply, or FOREVER if a missing response should not make the idle
     *     connections suspect
     */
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

    /** Starts to send a request on the given idle connection. It does not block. */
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
        // Shortly after a shortage of file descriptors, they are reserved for urgent requests.
        if (!Descriptors.mayConnect(purpose)) {
            throw shortage(false, null);
        }
        try {
            return new Connection(node.tls());
        } catch (IOException e) {
            // Close a few waits, so that the retry of this request finds a descriptor.
            if (purpose.urgent()) {
                Descriptors.makeRoom();
            }
            throw shortage(false, e);
        }
    }

    /**
     * Returns the exception for a process that has run out of file descriptors.
     *
     * @param sent whether the node may have read the request
     * @param cause the error of opening a socket, or null if there was none
     */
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
        // If the exchange was closed meanwhile, the request must not be sent: the caller relies on sent() staying
        // false.
        if (!state.compareAndSet(State.CONNECTING, State.SENT)) {
            return;
        }
        try {
            connection.write(bytes);
            written = true;
        } catch (IOException e) {
            // A node can refuse a request before it has read all of it. The next read finds that answer, or fails.
        }
    }

    /** Returns whether the node may have read the request. Once the exchange is closed, that doesn't change. */
    public boolean sent() {
        State now = state.get();
        return now == State.SENT || now == State.CLOSED_SENT;
    }

    /** Returns whether the request is meant to stay open for long, as a queued acquire or a watch does. */
    boolean waits() {
        return purpose == Purpose.WAIT;
    }

    /** Reads the whole response. Returns null if limitMs passes first; the exchange then stays open. */
    Answer await(long limitMs) throws NetworkException {
        // An Allowance is a timeout that does not count pauses of this process. spend() returns false when it is used
        // up.
        Allowance allowance = new Allowance(limitMs, STEP_MS);
        Answer answer;
        do {
            answer = poll(allowance.stepMs());
        } while (answer == null && allowance.spend());
        return answer;
    }

    /**
     * Waits up to the timeout for more of the response, and returns null if it is still incomplete. Once it is
     * complete, this closes the exchange, keeps the connection for reuse if possible, and returns the answer.
     */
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
        // Keep the connection if the whole request was written, the response allows reuse, and no other thread has
        // closed the exchange. The change of state keeps close() from closing the connection.
        if (written && parser.reusable() && state.compareAndSet(State.SENT, State.CLOSED_SENT)) {
            node.giveBack(connection);
        }
        close();
        return take();
    }

    /**
     * Like {@link #poll}, for a watch's event stream. It returns null until the status and the headers have arrived.
     * From then on, it returns them with the part of the body that is new since the last call.
     */
    public Answer pollPart(long timeoutMs) throws NetworkException {
        read(timeoutMs);
        return parser.hasHead() ? take() : null;
    }

    /** Returns the status, the headers, and the part of the body that has not been returned yet. */
    private Answer take() {
        Answer answer = parser.take();
        // This header shows that a node has answered, and not only a proxy.
        if (!answer.header("fencepost-node").isEmpty()) {
            // From now on, the client knows that it has reached the cluster, so some calls retry after a proxy's 404.
            node.network().noteWorked();
        }
        return answer;
    }

    /** Returns whether the whole response has been read. */
    public boolean ended() {
        return parser.done();
    }

    /** Reads once, and returns whether anything has arrived. If nothing has, it lets {@link Silence} check the network. */
    private boolean read(long timeoutMs) throws NetworkException {
        boolean arrived = receive(timeoutMs);
        if (arrived) {
            silence = null;
        } else if (silence != null) {
            silence.checkIfDue();
        }
        return arrived;
    }

    /** Waits until the request is sent, and then reads once from the connection. Returns whether anything has arrived. */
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

    /**
     * Records that the request has timed out, but leaves the exchange open. If nothing has arrived on a reused
     * connection, this closes the idle connections that may be dead as well: see {@link Silence}.
     */
    public void markOverdue() {
        if (silence != null) {
            // This closes the idle connections to this node, and those to the others unless the network is known to
            // work.
            silence.closeUnproven();
            silence = null;
        }
    }

    /**
     * Closes the exchange because the node is unresponsive, and returns the exception for the caller to throw. A TLS
     * handshake that is in progress continues in the background, so that a later request can use the connection.
     */
    public NetworkException giveUp(String why) {
        markOverdue();
        boolean handshaking = sending != null && !sending.isDone() && connection.handshakeBegun();
        // The change of state keeps the request from being sent, and keeps close() from closing the connection. The
        // background task's second argument cancels it.
        if (handshaking && state.compareAndSet(State.CONNECTING, State.CLOSED_UNSENT)) {
            node.background().start(this::finishHandshake, connection::close);
        }
        close();
        return new NetworkException(node + ": " + why, NetworkException.Kind.SILENT, sent(), null);
    }

    /**
     * Waits for the handshake of an abandoned exchange. If it succeeds in time, the connection joins the node's idle
     * ones.
     */
    private void finishHandshake() {
        boolean connected = Threads.await(sending, began + HANDSHAKE_MS - Time.now()) && connectFailure == null;
        if (connected) {
            node.giveBack(connection);
        } else {
            connection.close();
        }
    }

    /** Closes the exchange, and returns a NetworkException that classifies and explains the cause. */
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
        // The JDK refuses such a host name before it looks at the names in the certificate.
        if (text.contains("Illegal given domain name") && node.url().host().contains("_")) {
            text = "Java's TLS allows no underscore in the host name " + node.url().host()
                    + ": use a name without one, or an IP address, that the node's certificate has";
        }
        // This is the JDK's text for a peer that doesn't speak TLS. It could change, so we use it only to improve the
        // message.
        if (cause instanceof SSLException && text.matches("(?i).*unrecognized SSL message.*")) {
            text = "the server does not speak TLS: to use it unencrypted, write its endpoint with http://";
        }
        // With TLS 1.3, the server's refusal of our certificate arrives after our side of the handshake has finished.
        // So we may have written the request, but the server has not read it, and it counts as not sent.
        boolean refusedUs = cause instanceof SSLException && text.matches(".*Received fatal alert: (.*certificate.*|unknown_ca)");
        boolean unreachable = cause instanceof ConnectException || cause instanceof NoRouteToHostException;
        NetworkException.Kind kind = unreachable ? NetworkException.Kind.UNREACHABLE : NetworkException.Kind.BROKEN;
        return new NetworkException(node + ": " + text, kind, sent() && !refusedUs, cause);
    }

    /** Closes the exchange to free its file descriptor. Its next poll reports the shortage. */
    void evict() {
        evicted = true;
        close();
    }

    /** Closes the exchange and its connection, unless the connection was kept for reuse. Any thread may call this. */
    @Override
    public void close() {
        Descriptors.waitEnds(this);
        node.exchanges().remove(this);
        if (state.compareAndSet(State.CONNECTING, State.CLOSED_UNSENT) || state.compareAndSet(State.SENT, State.CLOSED_SENT)) {
            connection.close();
        }
    }
}
