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
 * One connection to a node. Its socket is that of a channel, so an interrupt ends a read on any kind of thread, and another
 * thread can close it without waiting for TLS.
 */
final class Connection {
    /** How long a read may outlast its timeout, twice over. */
    private static final long OVERRUN_MS = 500;

    private final SocketChannel channel;
    private final SSLContext tls;
    private final byte[] buffer = new byte[4096];
    private Socket socket;
    private InputStream in;
    private OutputStream out;
    private long idleSince;
    private volatile boolean handshakeBegun;
    /** Counts the beginnings and ends of reads, so that a timer can tell whether its read is still running. */
    private final AtomicInteger reads = new AtomicInteger();

    /** The TLS context is null for plain HTTP. */
    Connection(SSLContext tls) throws IOException {
        this.channel = SocketChannel.open();
        this.tls = tls;
    }

    /** Blocks until the connection is made or closed. */
    void connect(BaseUrl url, InetAddress address) throws IOException {
        channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
        channel.connect(new InetSocketAddress(address, url.port()));
        socket = tls == null ? channel.socket() : handshake(url);
        in = socket.getInputStream();
        out = socket.getOutputStream();
    }

    private Socket handshake(BaseUrl url) throws IOException {
        handshakeBegun = true;
        SSLSocket secure = (SSLSocket) tls.getSocketFactory().createSocket(channel.socket(), url.tlsName(), url.port(), true);
        SSLParameters parameters = secure.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS"); // without it, any name would be accepted
        if (!url.hostIsAddress() && !url.host().contains("_")) {
            parameters.setServerNames(List.of(new SNIHostName(url.tlsName())));
        }
        secure.setSSLParameters(parameters);
        secure.startHandshake();
        return secure;
    }

    boolean handshakeBegun() {
        return handshakeBegun;
    }

    void write(byte[] bytes) throws IOException {
        out.write(bytes);
    }

    /** Feeds the parser with what arrives first, and returns false if nothing does within the time. */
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
     * TLS reads a whole record, and starts the timeout anew with each byte. So a timer closes a connection that trickles.
     * It looks twice, because the first look may come right after a pause of this process.
     */
    private int readRecord(long timeoutMs) throws IOException {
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

    /** Returns whether an idle connection can take a request. If the node has closed it, a request's outcome would be unknown. */
    boolean usable(SSLContext currentTls) {
        try {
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
            // The descriptor is gone all the same.
        }
    }
}
