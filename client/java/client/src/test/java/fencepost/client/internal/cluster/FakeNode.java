package fencepost.client.internal.cluster;

import fencepost.client.internal.http.BaseUrl;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/** A TLS server that answers every GET, except that of one path. */
final class FakeNode implements AutoCloseable {
    final AtomicInteger handshakes = new AtomicInteger();
    final Queue<String> paths = new ConcurrentLinkedQueue<>();
    volatile String hangingPath = "/hang";
    /** Handshakes and answers wait for this. */
    volatile CompletableFuture<Void> gate = CompletableFuture.completedFuture(null);

    private final SSLContext tls;
    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    private final Queue<Socket> sockets = new ConcurrentLinkedQueue<>();
    private final CompletableFuture<Void> acceptingEnded = new CompletableFuture<>();

    FakeNode(SSLContext tls) throws IOException {
        this.tls = tls;
        start(this::accept);
    }

    private void accept() throws IOException {
        try {
            while (true) {
                Socket socket = listener.accept();
                sockets.add(socket);
                start(() -> serve(socket));
            }
        } finally {
            acceptingEnded.complete(null);
        }
    }

    BaseUrl url() {
        return BaseUrl.parse("https://127.0.0.1:" + listener.getLocalPort());
    }

    private void serve(Socket socket) throws IOException {
        InputStream firstByte = new ByteArrayInputStream(socket.getInputStream().readNBytes(1));
        handshakes.incrementAndGet();
        gate.join();
        SSLSocket secure = (SSLSocket) tls.getSocketFactory().createSocket(socket, firstByte, true);
        secure.setEnabledProtocols(new String[] {"TLSv1.2"}); // like a node, it then sends nothing after the handshake
        BufferedReader in = new BufferedReader(new InputStreamReader(secure.getInputStream(), StandardCharsets.UTF_8));
        String path = "";
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            if (line.startsWith("GET ")) {
                path = line.split(" ")[1];
                paths.add(path);
            } else if (line.isEmpty() && !path.equals(hangingPath)) {
                gate.join();
                secure.getOutputStream().write("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".getBytes(StandardCharsets.UTF_8));
            }
        }
    }

    private interface SocketTask {
        void run() throws IOException;
    }

    private static void start(SocketTask task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (IOException e) {
                // A socket was closed.
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    void closeConnections() throws IOException {
        for (Socket socket : sockets) {
            socket.close();
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        acceptingEnded.join(); // until that thread wakes, the port takes connections, and one may be served
        gate.complete(null);
        closeConnections();
    }
}
