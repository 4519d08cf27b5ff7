package fencepost.clienttest;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CopyOnWriteArrayList;

/** A stand-in for a node. It grants every lease, and refuses every write. From the first write on, it has a new cluster's id. */
final class ReplacedCluster implements AutoCloseable {
    /** The last part of the path of each change. */
    final List<String> changes = new CopyOnWriteArrayList<>();

    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    private String id = "old";

    ReplacedCluster() throws IOException {
        Thread thread = new Thread(() -> {
            while (!listener.isClosed()) {
                try (Socket socket = listener.accept()) {
                    answer(socket);
                } catch (IOException | UncheckedIOException e) {
                    // A socket was closed.
                }
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    String endpoint() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    private void answer(Socket socket) throws IOException {
        BufferedReader in = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.ISO_8859_1));
        List<String> head = in.lines().takeWhile(line -> !line.isEmpty()).map(line -> line.toLowerCase(Locale.ROOT)).toList();
        if (head.isEmpty() || head.get(0).startsWith("get")) {
            return;
        }
        for (String line : head) {
            if (line.startsWith("content-length:")) {
                in.skip(Long.parseLong(line.split(":")[1].strip()));
            }
        }
        String path = head.get(0).split(" ")[1];
        changes.add(path.substring(path.lastIndexOf('/') + 1));
        String status = "200 OK";
        String body = "{\"token\": 7, \"ttl_ms\": 3600000, \"expires_in_ms\": 3600000, \"released\": true}";
        if (head.get(0).startsWith("put")) {
            id = "new";
            status = "409 Conflict\r\nContent-Type: application/problem+json";
            body = "{\"code\": \"wrong_lease\"}";
        }
        String headers = "\r\nConnection: close\r\nFencepost-Cluster: " + id + "\r\nContent-Length: " + body.length();
        socket.getOutputStream().write(("HTTP/1.1 " + status + headers + "\r\n\r\n" + body).getBytes(StandardCharsets.UTF_8));
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }
}
