package fencepost.client.internal.read;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import fencepost.client.CallInterruptedException;
import fencepost.client.Fencepost;
import fencepost.client.Mirror;
import fencepost.client.MirrorView;
import fencepost.client.RefusedException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** What the conformance suite can't see of a mirror: its threads, and its objects. The test plays the node. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class MirrorTest {
    private static final String FIRST_STEP = """
            event: changes
            data: {"reset":true,"cluster_id":"c","keys":[{"key":"a","version":1,"value_base64":"dg=="}],
            data: "holders":[{"lease":"up","token":1,"holder":"h","metadata":{"k":"v"}}]}
            id: 1

            """;

    private ServerSocket listener;
    private Socket stream;
    private Fencepost client;
    private Mirror mirror;
    private MirrorView first;

    @BeforeEach
    void open() throws IOException {
        listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        client = Fencepost.builder().endpoints("http://127.0.0.1:" + listener.getLocalPort()).build();
        mirror = client.mirror("").open();
        acceptMirror();
        send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n" + FIRST_STEP);
        first = mirror.iterator().next();
    }

    /** Accepts connections until one asks for a mirror, and reads its request. The others are polls of the members. */
    private void acceptMirror() throws IOException {
        while (true) {
            stream = listener.accept();
            BufferedReader in = new BufferedReader(new InputStreamReader(stream.getInputStream(), StandardCharsets.UTF_8));
            if (in.lines().takeWhile(line -> !line.isEmpty()).toList().toString().contains("GET /v1/mirror")) {
                return;
            }
            stream.close();
        }
    }

    @AfterEach
    void close() throws IOException {
        mirror.close();
        client.close();
        stream.close();
        listener.close();
    }

    private void send(String text) throws IOException {
        stream.getOutputStream().write(text.getBytes(StandardCharsets.UTF_8));
    }

    private static List<Thread> readers() {
        return Thread.getAllStackTraces().keySet().stream().filter(thread -> thread.getName().equals("fencepost-mirror")).toList();
    }

    /** Calls hasNext on another thread, and returns once that thread is waiting. */
    private FutureTask<Boolean> blockedReader() throws InterruptedException {
        FutureTask<Boolean> hasNext = new FutureTask<>(mirror.iterator()::hasNext);
        Thread thread = Thread.ofPlatform().daemon().start(hasNext);
        while (thread.getState() != Thread.State.TIMED_WAITING && thread.isAlive()) {
            Thread.sleep(1);
        }
        return hasNext;
    }

    @Test
    void closeEndsTheLoopTheThreadAndTheConnection() throws Exception {
        assertEquals(List.of(true), readers().stream().map(Thread::isDaemon).toList());
        FutureTask<Boolean> hasNext = blockedReader();

        mirror.close();

        assertEquals(List.of(), readers());
        assertFalse(hasNext.get());
        assertEquals(-1, stream.getInputStream().read());
    }

    @Test
    void closingTheClientEndsItsMirrors() throws Exception {
        Thread reader = readers().getFirst();
        FutureTask<Boolean> hasNext = blockedReader();

        client.close();

        assertFalse(hasNext.get());
        assertEquals(-1, stream.getInputStream().read());
        reader.join();
        assertThrows(IllegalStateException.class, () -> client.mirror("").open());
    }

    @Test
    void anInterruptEndsOnlyTheWait() throws IOException {
        Thread.currentThread().interrupt();
        assertThrows(CallInterruptedException.class, () -> mirror.iterator().hasNext());
        assertTrue(Thread.interrupted());

        assertEquals(Optional.empty(), mirror.poll(Duration.ZERO));
        send("event: changes\ndata: {\"deleted\":[\"a\"]}\nid: 2\n\n");
        assertEquals(2, mirror.poll(Duration.ofHours(1)).orElseThrow().index());
    }

    @Test
    void aRefusalFollowsTheLastView() throws Exception {
        Thread reader = readers().getFirst();
        send("event: refused\ndata: {\"status\":413,\"code\":\"too_large\",\"title\":\"large\"}\n\n");
        reader.join();

        // An interrupt comes first, even if a view is ready. Otherwise the loop of a busy mirror could not be stopped.
        Thread.currentThread().interrupt();
        assertThrows(CallInterruptedException.class, () -> mirror.poll(Duration.ZERO));
        assertTrue(Thread.interrupted());

        assertEquals(new MirrorView(first.keys(), first.leases(), 1, false), mirror.iterator().next());
        assertEquals(413, assertThrows(RefusedException.class, () -> mirror.poll(Duration.ZERO)).status());
    }

    @Test
    void aViewIsImmutable() {
        MirrorView.Key key = first.keys().get("a");
        key.value()[0] = 0;
        assertEquals("v", key.text());
        assertEquals(new MirrorView.Key(new byte[] {'v'}, "", 1), key);
        assertThrows(UnsupportedOperationException.class, () -> first.keys().clear());
        assertThrows(UnsupportedOperationException.class, () -> first.leases().clear());
        assertThrows(UnsupportedOperationException.class, () -> first.leases().get("up").clear());
        assertThrows(UnsupportedOperationException.class, () -> first.leases().get("up").getFirst().metadata().clear());
    }
}
