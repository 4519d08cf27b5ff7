package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.net.InetAddress;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/**
 * One IP address of an endpoint, to which the client sends requests. It may be a fencepost node, or a proxy in front of
 * the cluster. This class keeps the idle connections to that address for reuse, and tracks the open requests.
 */
public final class Node {
    /** The client closes a connection that has been idle for this long. Nodes close theirs after two minutes. */
    private static final long IDLE_MS = 90_000;
    /**
     * A wait (a queued acquire or a watch) does not reuse a connection that has been idle for this long. A NAT may have
     * dropped the connection, and a wait would not notice that, because it expects long silences.
     */
    private static final long WAITER_IDLE_MS = 5000;
    /** How often the idle connections are checked against IDLE_MS. */
    private static final long SWEEP_MS = 15_000;

    private final BaseUrl url;
    private final InetAddress address;
    private final Supplier<SSLContext> tls;
    /** What the client knows about its network path to the cluster. All nodes share it. */
    private final Network network;
    /** The two ways in which the cluster could write this node's URL: with its host name, and with its IP address. */
    private final List<String> spellings;
    /** The idle connections, the most recently used first. */
    private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();
    /**
     * Keeps a request from taking an idle connection while another thread tests whether it is usable. That test doesn't
     * block.
     */
    private final ReentrantLock checking = new ReentrantLock();
    /** The open requests to this node. Each exchange, one request with its response, adds and removes itself. */
    private final Set<Exchange> exchanges = ConcurrentHashMap.newKeySet();
    /** Set while a {@link #sweep} is scheduled. */
    private final AtomicBoolean sweeping = new AtomicBoolean();
    /** Checks every second that the node is alive, while acquires are waiting there. */
    private final Prober prober = new Prober(this);
    /** Pings the node, to keep a spare connection open for a failover, or to test an idle connection. */
    private final Pinger pinger = new Pinger(this);
    /** Runs the pings, and finishes the TLS handshakes of requests that have timed out. */
    private final Background background = new Background();
    private final AtomicLong overtakenAt = new AtomicLong(-Time.FOREVER);
    private volatile long heardAt;
    private volatile boolean retired;

    public Node(BaseUrl url, InetAddress address, Supplier<SSLContext> tls, Network network) {
        this.url = url;
        this.address = address;
        this.tls = tls;
        this.network = network;
        // tlsName() is the host name without a trailing dot.
        this.spellings = List.of(spelling(url, url.tlsName()), spelling(url, address.getHostAddress()));
    }

    private static String spelling(BaseUrl url, String host) {
        return (url.secure() ? "https://" : "http://") + (host.contains(":") ? "[" + host + "]" : host) + ":" + url.port() + url.path();
    }

    /** Returns whether a URL that the cluster has reported, such as the leader's, refers to this node. */
    public boolean isAt(String advertised) {
        return spellings.contains(advertised);
    }

    public BaseUrl url() {
        return url;
    }

    public InetAddress address() {
        return address;
    }

    public Prober prober() {
        return prober;
    }

    public Pinger pinger() {
        return pinger;
    }

    Background background() {
        return background;
    }

    Network network() {
        return network;
    }

    /** Returns the open requests. */
    Set<Exchange> exchanges() {
        return exchanges;
    }

    /** Returns when the node last answered, with any status, or 0 if it never has. */
    public long heardAt() {
        return heardAt;
    }

    /** Records that the node has answered. That shows that a connection works, so the next ping can wait. */
    void noteAnswer() {
        heardAt = Time.now();
        pinger.postpone();
    }

    /**
     * Returns when the latest call was sent that this node left unanswered, and that another node then answered. It is
     * far in the past if there was none.
     */
    public long overtakenAt() {
        return overtakenAt.get();
    }

    /** Records that another node has answered a call that this one has left unanswered since {@code sentAt}. */
    public void noteOvertaken(long sentAt) {
        overtakenAt.accumulateAndGet(sentAt, Math::max);
    }

    /**
     * Starts to send a request, and does not block. The caller polls the exchange for the answer, and enforces the
     * timeout.
     *
     * @param limitMs the caller's timeout. If a reused connection stays silent for half of it, the client tests whether
     *     a NAT has dropped its idle connections. Pass FOREVER to skip that test, as for a request that expects silence
     */
    public Exchange send(Request request, long limitMs) throws NetworkException {
        return Exchange.begin(this, request, limitMs);
    }

    /** Sends a request, and returns the whole answer. It throws if that takes longer than limitMs. */
    public Answer exchange(Request request, long limitMs) throws NetworkException {
        try (Exchange exchange = send(request, limitMs)) {
            Answer answer = exchange.await(limitMs);
            if (answer == null) {
                throw exchange.giveUp("no answer within " + limitMs + " ms");
            }
            return answer;
        }
    }

    /** Returns whether the node has a usable idle connection or an open request. */
    public boolean connected() {
        return hasIdle() || !exchanges.isEmpty();
    }

    /**
     * Returns whether it is worth waiting for a connection: none is idle now, but one carries a short request, and so
     * should be idle soon. Queued acquires and watches don't count, because they stay open for long.
     */
    public boolean allBusy() {
        return !hasIdle() && exchanges.stream().anyMatch(exchange -> !exchange.waits());
    }

    public boolean hasIdle() {
        checking.lock();
        try {
            return firstUsable() != null;
        } finally {
            checking.unlock();
        }
    }

    public void closeIdleConnections() {
        for (Connection connection = idle.poll(); connection != null; connection = idle.poll()) {
            connection.close();
        }
    }

    /** Closes the idle connections, and keeps none from now on, because the client is closed. Requests still work. */
    public void retire() {
        retired = true;
        background.close();
        closeIdleConnections();
    }

    /** Returns the current TLS context, or null for plain HTTP. */
    SSLContext tls() {
        return url.secure() ? tls.get() : null;
    }

    /** Removes an idle connection from the pool and returns it, or returns null if none suits a request of this purpose. */
    Connection takeIdle(Purpose purpose) {
        checking.lock();
        try {
            Connection connection = firstUsable();
            if (connection == null || !idle.remove(connection)) {
                return null;
            }
            if (purpose == Purpose.WAIT && connection.idleMs() >= WAITER_IDLE_MS) {
                connection.close(); // the wait's new connection replaces it
                return null;
            }
            return connection;
        } finally {
            checking.unlock();
        }
    }

    /**
     * Returns the first usable idle connection without removing it, or null. It discards unusable ones on the way,
     * which includes those from before a change of the TLS files (rule C16 in docs/reference/clients.md).
     */
    private Connection firstUsable() {
        for (Connection connection = idle.peek(); connection != null; connection = idle.peek()) {
            if (connection.usable(tls())) {
                return connection;
            }
            idle.remove(connection);
            connection.close();
        }
        return null;
    }

    /** Returns a connection to the idle pool. */
    void giveBack(Connection connection) {
        connection.becomeIdle();
        idle.push(connection);
        if (retired) {
            closeIdleConnections();
        } else {
            sweepLater();
        }
    }

    private void sweepLater() {
        if (sweeping.compareAndSet(false, true)) {
            Threads.after(SWEEP_MS, this::sweep);
        }
    }

    /** Closes the connections that have been idle for too long, and schedules itself again while any are left. */
    private void sweep() {
        for (Connection connection : idle) {
            if (connection.idleMs() >= IDLE_MS && idle.remove(connection)) {
                connection.close();
            }
        }
        sweeping.set(false);
        if (!idle.isEmpty()) {
            sweepLater();
        }
    }

    @Override
    public String toString() {
        return url.hostIsAddress() ? url.authority() : url.authority() + " (" + address.getHostAddress() + ")";
    }
}
