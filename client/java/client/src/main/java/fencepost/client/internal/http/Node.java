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
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** One address of an endpoint, with its idle connections. */
public final class Node {
    /** Nodes close an idle connection after two minutes. */
    private static final long IDLE_MS = 90_000;
    /** A wait is silent by design, so it would not notice that the network has forgotten its connection. */
    private static final long WAITER_IDLE_MS = 5000;
    private static final long SWEEP_MS = 15_000;

    private final BaseUrl url;
    private final InetAddress address;
    private final Supplier<SSLContext> tls;
    private final Network network;
    /** How the cluster would write the URL of this node: with its name, or with its address. */
    private final List<String> spellings;
    /** The most recently used first. */
    private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();
    /** Keeps a request from taking an idle connection while another thread checks it. The check doesn't block. */
    private final ReentrantLock checking = new ReentrantLock();
    private final Set<Exchange> exchanges = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean sweeping = new AtomicBoolean();
    private final Prober prober = new Prober(this);
    private final Pinger pinger = new Pinger(this);
    private final Background background = new Background();
    private volatile long heardAt;
    private volatile boolean retired;

    public Node(BaseUrl url, InetAddress address, Supplier<SSLContext> tls, Network network) {
        this.url = url;
        this.address = address;
        this.tls = tls;
        this.network = network;
        this.spellings = List.of(spelling(url, url.tlsName()), spelling(url, address.getHostAddress()));
    }

    private static String spelling(BaseUrl url, String host) {
        return (url.secure() ? "https://" : "http://") + (host.contains(":") ? "[" + host + "]" : host) + ":" + url.port() + url.path();
    }

    /** Returns whether a URL that the cluster has written is that of this node. */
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

    /** Returns when the node last answered, with any status, or else 0. */
    public long heardAt() {
        return heardAt;
    }

    void noteAnswer() {
        heardAt = Time.now();
        pinger.postpone();
    }

    /**
     * Begins to send a request, and does not block.
     *
     * @param limitMs after how long the request is overdue, or FOREVER if its silence says nothing about other connections
     */
    public Exchange send(Request request, long limitMs) throws NetworkException {
        return Exchange.begin(this, request, limitMs);
    }

    /** Sends a request, and reads the whole answer within the time. */
    public Answer exchange(Request request, long limitMs) throws NetworkException {
        try (Exchange exchange = send(request, limitMs)) {
            Answer answer = exchange.await(limitMs);
            if (answer == null) {
                throw exchange.giveUp("no answer within " + limitMs + " ms");
            }
            return answer;
        }
    }

    public boolean connected() {
        return hasIdle() || !exchanges.isEmpty();
    }

    /** Returns whether a request would need a new connection now, though one should soon be free. */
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

    /** Keeps no connections from now on. Requests still work. */
    public void retire() {
        retired = true;
        background.close();
        closeIdleConnections();
    }

    /** Returns null for plain HTTP. */
    SSLContext tls() {
        return url.secure() ? tls.get() : null;
    }

    /** Returns null if there is none. */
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

    /** A connection from before a change of the TLS files is not used again (C16). */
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
