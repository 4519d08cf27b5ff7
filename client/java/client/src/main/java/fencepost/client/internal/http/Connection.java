package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;

/**
 * One TCP connection to a node, with or without TLS. Its socket comes from a SocketChannel, for two reasons: an
 * interrupt then aborts a read on both platform and virtual threads, and another thread can close the connection
 * without waiting for the TLS layer.
 */
final class Connection {
    /**
     * The length of each of the two extra waits before {@link #readRecord} aborts a TLS read that has overrun its
     * timeout.
     */
    private static final long OVERRUN_MS = 500;

    private final SocketChannel channel;
    private final SSLContext tls;
    private final byte[] buffer = new byte[4096];
    private Socket socket;
    private InputStream in;
    private OutputStream out;
    private long idleSince;
    private volatile boolean handshakeBegun;
    /** Incremented when a TLS read begins and when it ends, so that a timer can tell whether its read is still running. */
    private final AtomicInteger reads = new AtomicInteger();

    /** Opens a socket, but does not connect it yet. The TLS context is null for plain HTTP. */
    Connection(SSLContext tls) throws IOException {
        this.channel = SocketChannel.open();
        this.tls = tls;
    }

    /** Connects, and performs the TLS handshake if there is one. It has no timeout: to abort it, close the connection. */
    void connect(BaseUrl url, InetAddress address) throws IOException {
        channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
        channel.connect(new InetSocketAddress(address, url.port()));
        socket = tls == null ? channel.socket() : handshake(url);
        in = socket.getInputStream();
        out = socket.getOutputStream();
    }

    private Socket handshake(BaseUrl url) throws IOException {
        handshakeBegun = true;
        // true: closing the TLS socket also closes the underlying socket.
        SSLSocket secure = (SSLSocket) tls.getSocketFactory().createSocket(channel.socket(), url.tlsName(), url.port(), true);
        SSLParameters parameters = secure.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS"); // otherwise, a certificate for any host would be accepted
        // Server Name Indication allows neither IP addresses nor names with an underscore.
        if (!url.hostIsAddress() && !url.host().contains("_")) {
            parameters.setServerNames(List.of(new SNIHostName(url.tlsName())));
        }
        secure.setSSLParameters(parameters);
        secure.startHandshake();
        return secure;
    }

    /** Returns whether the TCP connection was made and the TLS handshake has started. It stays true afterwards. */
    boolean handshakeBegun() {
        return handshakeBegun;
    }

    void write(byte[] bytes) throws IOException {
        out.write(bytes);
    }

    /**
     * Reads once, and passes the bytes or the end of the stream to the parser. Returns false if nothing arrives in
     * time.
     */
    boolean read(ResponseParser parser, long timeoutMs) throws IOException {
        socket.setSoTimeout((int) timeoutMs);
        int count;
        try {
            count = tls == null ? in.read(buffer) : readRecord(timeoutMs);
        } catch (SocketTimeoutException nothingYet) {
            return false;
        }
        if (count < 0) {
            parser.endOfStream();
        } else {
            parser.feed(buffer, count);
        }
        return true;
    }

    /**
     * Reads from the TLS socket. Such a read waits for a whole TLS record, and its timeout starts again with each byte
     * that arrives. So a peer that sends very slowly could block it far beyond the timeout, and a timer closes the
     * connection in that case.
     *
     * <p>The timer waits twice. If this process was paused, the first wait may end as soon as it resumes, before the
     * read has had a chance to continue. The second wait gives the read that chance.
     */
    private int readRecord(long timeoutMs) throws IOException {
        // read is the serial number of this read. While the counter still has that value, the read is running.
        int read = reads.incrementAndGet();
        Future<?> timer = Threads.after(timeoutMs + OVERRUN_MS, () -> Threads.after(OVERRUN_MS, () -> {
            if (reads.get() == read) {
                close();
            }
        }));
        try {
            return in.read(buffer);
        } finally {
            reads.incrementAndGet();
            timer.cancel(false);
        }
    }

    void becomeIdle() {
        idleSince = Time.now();
    }

    long idleMs() {
        return Time.now() - idleSince;
    }

    /**
     * Returns whether this idle connection can be reused: the node has neither closed it nor sent anything, and it was
     * made with the current TLS context. Checking first matters, because a request that is sent on a closed connection
     * would have an unknown outcome.
     */
    boolean usable(SSLContext currentTls) {
        try {
            // A non-blocking read returns 0 if the connection is open and quiet, and -1 if the node has closed it.
            channel.configureBlocking(false);
            int count = channel.read(ByteBuffer.wrap(buffer));
            channel.configureBlocking(true);
            return count == 0 && tls == currentTls;
        } catch (IOException broken) {
            return false;
        }
    }

    void close() {
        try {
            channel.close();
        } catch (IOException e) {
            // The file descriptor is freed even if close fails.
        }
    }
}
