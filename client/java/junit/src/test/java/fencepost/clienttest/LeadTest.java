package fencepost.clienttest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import fencepost.client.Fencepost;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.OutcomeUnknownException;
import fencepost.client.RefusedException;
import fencepost.client.UnavailableException;
import fencepost.client.Work;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.MethodSource;

/** The call for a leader. The conformance suite has its plain interrupts. */
@Timeout(120)
class LeadTest extends NodeTest {
    private final AtomicInteger terms = new AtomicInteger();

    private static RefusedException refused(int status, String code) {
        return new RefusedException(status + " " + code + ": the token belongs to another principal", status, code);
    }

    static List<Exception> passing() {
        return List.of(new LeaseLostException("other", 1, "deadline", null), new UnavailableException("unavailable", null),
                new OutcomeUnknownException("unknown", null), refused(429, "too_many_requests"), refused(409, "token_not_issued"),
                refused(404, null));
    }

    static List<Exception> lasting() {
        return List.of(new IOException("mine"), refused(403, "forbidden"), refused(404, "not_found"), refused(403, null));
    }

    private int failOnce(Exception error) throws Exception {
        return lease().lead(lease -> {
            if (terms.incrementAndGet() == 1) {
                throw error;
            }
            return terms.get();
        });
    }

    private Fencepost newClient(String endpoint) {
        return Fencepost.builder().endpoints(endpoint).build();
    }

    private static void inAnotherThread(Runnable task) {
        CompletableFuture.runAsync(task, work -> new Thread(work).start()).join();
    }

    @ParameterizedTest
    @MethodSource("passing")
    void anErrorThatMayPassLeadsToAnotherTerm(Exception error) throws Exception {
        assertEquals(2, failOnce(error));
        awaitFree();
    }

    @ParameterizedTest
    @MethodSource("lasting")
    void anyOtherErrorPassesThrough(Exception error) {
        assertSame(error, assertThrows(Exception.class, () -> failOnce(error)));
        awaitFree();
    }

    @Test
    void workThatReturnsAfterALossRunsAgain() {
        int result = lease().lead(lease -> {
            if (terms.incrementAndGet() == 1) {
                inAnotherThread(() -> NODE.revoke(name));
                Await.interrupt();
            }
            return terms.get();
        });
        assertEquals(2, result);
        assertFalse(Thread.interrupted());
    }

    /** Reads a socket that never gets data. Meanwhile, another thread runs the task. */
    private static int readDuring(Runnable task) throws IOException {
        try (ServerSocket server = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                Socket socket = new Socket(server.getInetAddress(), server.getLocalPort())) {
            new Thread(task).start();
            return socket.getInputStream().read();
        }
    }

    private static int readDuringLoss(Lease lease) throws IOException {
        return readDuring(() -> NODE.revoke(lease.name()));
    }

    private void assertLeadsAgain(Work<Integer, Exception> firstTerm) throws Exception {
        ThreadKind.VIRTUAL.run(() -> {
            int last = lease().lead(lease -> terms.incrementAndGet() == 1 ? firstTerm.call(lease) : terms.get());
            assertEquals(2, last);
            assertFalse(Thread.interrupted());
        });
    }

    @Test
    void aSocketThatALossHasClosedLeadsToAnotherTerm() throws Exception {
        assertLeadsAgain(LeadTest::readDuringLoss);
    }

    @Test
    void soDoesItsErrorAsACause() throws Exception {
        assertLeadsAgain(lease -> {
            throw new IllegalStateException(new IOException(assertThrows(SocketException.class, () -> readDuringLoss(lease))));
        });
    }

    @Test
    void soDoesTheLossOfAnInnerLease() throws Exception {
        assertLeadsAgain(lease -> lease(name + "/inner").call(LeadTest::readDuringLoss));
    }

    @Test
    void soDoesAnErrorThatReplacesTheInnerCalls() throws Exception {
        assertLeadsAgain(lease -> {
            assertThrows(SocketException.class, () -> lease(name + "/inner").call(LeadTest::readDuringLoss));
            throw new SocketException("the rollback failed");
        });
    }

    @Test
    void soDoesTheErrorOfAnInnerCallOnAnotherThread() throws Exception {
        assertLeadsAgain(lease -> {
            ThreadKind.VIRTUAL.run(() -> lease(name + "/inner").call(LeadTest::readDuringLoss));
            return 0;
        });
    }

    /** Like MySQL's driver, it gives the error of its closed socket as the cause at each later use. */
    private static final class Connection {
        private SocketException closed;

        int queryDuringLoss(Lease lease) throws IOException {
            if (closed == null) {
                closed = assertThrows(SocketException.class, () -> readDuringLoss(lease));
            }
            throw new IOException("the connection is closed", closed);
        }
    }

    /** Counts the terms of the work, and ends a call that would lead for ever. Ten seconds have room for 20 terms. */
    private Work<Integer, IOException> counted(Work<Integer, IOException> work) {
        return lease -> {
            assertTrue(terms.incrementAndGet() < 30, "lead tries again and again");
            return work.call(lease);
        };
    }

    @Test
    void aConnectionThatStaysDeadEndsTheCallAfterTenSeconds() throws Exception {
        Connection kept = new Connection();
        long began = System.nanoTime();
        ThreadKind.VIRTUAL.run(() -> {
            IOException error = assertThrows(IOException.class, () -> lease().lead(counted(kept::queryDuringLoss)));
            assertSame(kept.closed, error.getCause());
        });
        assertTrue(Duration.ofNanos(System.nanoTime() - began).toSeconds() >= 10, "lead gave up early");
        awaitFree();
    }

    @Test
    void eachLossWithANewConnectionLeadsToAnotherTerm() throws Exception {
        ThreadKind.VIRTUAL.run(() -> lease().lead(counted(lease -> terms.get() <= 3 ? new Connection().queryDuringLoss(lease) : 0)));
        assertEquals(4, terms.get());
    }

    @Test
    void aNestedCallLeavesTheLossOfTheOuterLeaseToTheOuterCall() throws Exception {
        assertLeadsAgain(outer -> lease(name + "/inner").lead(inner -> readDuringLoss(outer)));
    }

    @Test
    void otherCallsThrowTheErrorOfThatSocket() throws Exception {
        ThreadKind.VIRTUAL.run(() -> {
            assertThrows(SocketException.class, () -> lease().call(LeadTest::readDuringLoss));
            assertThrows(SocketException.class, () -> lease(name + "/job").onceFor("run").call(LeadTest::readDuringLoss));
        });
    }

    @Test
    void aSocketThatAStopHasClosedEndsTheCall() throws Exception {
        ThreadKind.VIRTUAL.run(() -> {
            assertThrows(SocketException.class, () -> lease().lead(lease -> readDuring(Thread.currentThread()::interrupt)));
            assertTrue(Thread.interrupted());
            Fencepost closing = newClient(NODE.endpoint());
            assertThrows(SocketException.class, () -> closing.lease(name).ttl(LONG_TTL).lead(lease -> readDuring(closing::close)));
        });
    }

    @ParameterizedTest
    @EnumSource
    void aSocketsErrorWithoutOurInterruptPassesThrough(ThreadKind kind) throws Exception {
        kind.run(() -> assertThrows(SocketException.class, () -> lease().interruptOnLoss(false).lead(lease -> {
            assertEquals(1, terms.incrementAndGet());
            NODE.revoke(name);
            throw new SocketException("Connection reset");
        })));
    }

    @Test
    void ourInterruptClosesNoSocketOfAPlatformThread() {
        assertThrows(SocketException.class, () -> lease().lead(lease -> {
            assertEquals(1, terms.incrementAndGet());
            inAnotherThread(() -> NODE.revoke(name));
            Await.interrupt();
            throw new SocketException("Connection reset");
        }));
    }

    @Test
    void anErrorAfterAnInterruptPassesThrough() {
        assertThrows(OutcomeUnknownException.class, () -> lease().lead(lease -> {
            Thread.currentThread().interrupt();
            throw new OutcomeUnknownException("the last write", null);
        }));
        assertTrue(Thread.interrupted());
        awaitFree();
    }

    @Test
    void closingTheClientEndsWorkThatOnlyBlocks() {
        Fencepost closing = newClient(NODE.endpoint());
        LeaseLostException loss = assertThrows(LeaseLostException.class, () -> closing.lease(name).ttl(LONG_TTL).lead(lease -> {
            inAnotherThread(closing::close);
            Thread.sleep(Await.LIMIT.toMillis());
            return null;
        }));
        assertEquals("closed", loss.reason());
        awaitFree();
    }

    @Test
    void closingTheClientEndsTheWait() {
        Fencepost closing = newClient(NODE.endpoint());
        try (Lease rival = lease().acquire()) {
            new Thread(() -> {
                Await.until("the candidate waits", () -> queueLength() == 1);
                closing.close();
            }).start();
            assertThrows(IllegalStateException.class, () -> closing.lease(rival.name()).lead(lease -> terms.incrementAndGet()));
            Await.until("the queue is empty", () -> queueLength() == 0);
        }
        assertEquals(0, terms.get());
    }

    @Test
    void underItsOwnLeaseItLeavesALossToTheOuterCall() {
        assertThrows(LeaseLostException.class, () -> lease().interruptOnLoss(false).run(outer -> lease().lead(inner -> {
            throw inner.reportStale(new IOException("stale"));
        })));
    }

    @Test
    void aNewClusterIsToldByItsIdAndGetsNoRelease() throws IOException {
        try (ReplacedCluster cluster = new ReplacedCluster(); Fencepost fp = newClient(cluster.endpoint())) {
            RefusedException refused = assertThrows(RefusedException.class,
                    () -> fp.lease("job").ttl(LONG_TTL).lead(lease -> lease.put("k", "v")));
            assertEquals("wrong_lease", refused.code().orElseThrow());
            assertEquals(List.of("acquire", "k", "acquire", "k", "release"), cluster.changes);
        }
    }
}
