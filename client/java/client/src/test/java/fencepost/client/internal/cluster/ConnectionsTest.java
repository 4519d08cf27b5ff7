package fencepost.client.internal.cluster;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import fencepost.client.UnavailableException;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Exchange;
import fencepost.client.internal.http.Network;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.security.KeyStore;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The parts of C25 that the conformance suite doesn't reach. */
class ConnectionsTest {
    private static final long LIMIT_MS = 60_000;
    private static final Request GET = Request.of("GET", "/get");
    private static final Request HANG = Request.of("GET", "/hang");
    private static SSLContext tls;

    private final List<FakeNode> servers = new ArrayList<>();
    private Cluster cluster;
    private Pool pool;
    private Node first;
    private Node second;
    private Node third;

    @BeforeAll
    static void makeCertificate(@TempDir Path dir) throws Exception {
        String password = "password";
        Path file = dir.resolve("node.p12");
        String keytool = Path.of(System.getProperty("java.home"), "bin", "keytool").toString();
        ProcessBuilder command = new ProcessBuilder(keytool, "-genkeypair", "-keyalg", "EC", "-dname", "CN=node",
                "-ext", "san=ip:127.0.0.1", "-keystore", file.toString(), "-storepass", password);
        assertEquals(0, command.start().waitFor());
        KeyStore store = KeyStore.getInstance(file.toFile(), password.toCharArray());
        KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, password.toCharArray());
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        tls = SSLContext.getInstance("TLS");
        tls.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    }

    @BeforeEach
    void start() throws IOException {
        for (int i = 0; i < 3; i++) {
            servers.add(new FakeNode(tls));
        }
        Credentials credentials = new Credentials(new Token("", null), Tls.fixed(tls), new Log());
        cluster = new Cluster(servers.stream().map(FakeNode::url).toList(), credentials, LIMIT_MS, new Log());
        pool = cluster.pool();
        first = pool.nodes().get(0);
        second = pool.nodes().get(1);
        third = pool.nodes().get(2);
    }

    @AfterEach
    void stop() throws IOException {
        cluster.close();
        for (FakeNode server : servers) {
            server.close();
        }
    }

    private static void await(String what, BooleanSupplier condition) {
        long deadline = Time.now() + LIMIT_MS;
        while (!condition.getAsBoolean()) {
            assertTrue(Time.now() < deadline, "timed out until " + what);
            Threads.sleep(5);
        }
    }

    /** A renewal makes one call for each attempt, and the calls share a hedge. */
    @Test
    void aLaterCallOfTheSameHedgeOvertakesASilentNode() throws NetworkException {
        servers.get(1).hangingPath = "/other";
        servers.get(2).hangingPath = "/other";
        Hedge hedge = new Hedge(Cluster.MAX_STRETCH);
        Call silent = cluster.read("renew", HANG, answer -> false).sender(hedge).patience(0).maxAttempt(100);
        first.exchange(GET, LIMIT_MS);
        assertThrows(UnavailableException.class, silent::run);
        assertEquals(-Time.FOREVER, first.overtakenAt());

        cluster.read("renew", HANG, answer -> true).sender(hedge).run();
        hedge.close();

        assertTrue(first.overtakenAt() > -Time.FOREVER);
    }

    @Test
    void aSlowHandshakeGoesOnWithoutItsRequest() throws NetworkException {
        second.exchange(GET, LIMIT_MS); // a process's first handshake is slow
        FakeNode server = servers.get(0);
        server.gate = new CompletableFuture<>();
        Exchange overdue = first.send(HANG, LIMIT_MS);
        await("the handshake begins", () -> server.handshakes.get() == 1);

        assertFalse(overdue.giveUp("overdue").sent());
        server.gate.complete(null);
        await("the connection is idle", first::hasIdle);
        first.exchange(GET, LIMIT_MS);

        assertEquals(1, server.handshakes.get());
        assertEquals(List.of("/get"), List.copyOf(server.paths));
    }

    @Test
    void aHostNameWithAnUnderscoreIsRefusedWithItsCause() {
        BaseUrl url = BaseUrl.parse("https://shop_locks:" + first.url().port());
        Node node = new Node(url, first.address(), () -> tls, new Network(List::of));

        NetworkException error = assertThrows(NetworkException.class, () -> node.exchange(GET, LIMIT_MS));

        assertTrue(error.getMessage().contains("no underscore in the host name shop_locks"), error.getMessage());
        assertEquals(List.of(), List.copyOf(servers.getFirst().paths));
    }

    @Test
    void onlySilenceOnAReusedConnectionClosesOthers() throws NetworkException {
        second.exchange(GET, LIMIT_MS);
        first.send(HANG, LIMIT_MS).giveUp("overdue");
        pool.failed(second, true);
        assertTrue(second.hasIdle());

        third.exchange(GET, LIMIT_MS);
        third.send(HANG, LIMIT_MS).giveUp("overdue");
        assertFalse(second.hasIdle());
    }

    private void connectToAll() throws NetworkException {
        for (Node node : pool.nodes()) {
            node.exchange(GET, LIMIT_MS);
        }
    }

    /** Sends a request that is never answered, and polls it once after half its time. */
    private static Exchange halfOverdue(Node node, long limitMs) throws NetworkException {
        Exchange exchange = node.send(HANG, limitMs);
        long halfTime = Time.now() + limitMs / 2;
        await("half the time is used", () -> Time.now() > halfTime);
        exchange.poll(1);
        return exchange;
    }

    private List<Long> pings() {
        await("the pings end", () -> pool.nodes().stream().noneMatch(node -> node.pinger().running()));
        return servers.stream().map(server -> server.paths.stream().filter("/livez"::equals).count()).toList();
    }

    @Test
    void anAnswerOfTheNextNodeKeepsTheConnectionsToAllOthers() throws NetworkException {
        connectToAll();
        Exchange silent = halfOverdue(second, 2);
        assertEquals(List.of(0L, 0L, 1L), pings());

        silent.giveUp("overdue");
        assertTrue(first.hasIdle());
        assertTrue(third.hasIdle());
    }

    @Test
    void aClientChecksWithOnePingAtATime() throws Exception {
        connectToAll();
        servers.get(1).hangingPath = "/livez";
        halfOverdue(first, 2);
        await("the ping arrives", () -> servers.get(1).paths.contains("/livez"));

        first.exchange(GET, LIMIT_MS);
        halfOverdue(first, 2);
        servers.get(1).closeConnections();
        assertEquals(List.of(0L, 1L, 0L), pings());
    }

    @Test
    void anAnsweredCheckCountsForFourTimeouts() throws NetworkException {
        connectToAll();
        halfOverdue(first, 2);
        assertEquals(List.of(0L, 1L, 0L), pings());
        long checked = Time.now();

        first.exchange(GET, LIMIT_MS);
        first.send(HANG, LIMIT_MS).giveUp("overdue");
        assertTrue(third.hasIdle());

        first.exchange(GET, LIMIT_MS);
        await("four short timeouts pass", () -> Time.now() > checked + 4 * 2);
        first.send(HANG, 2).giveUp("overdue");
        assertFalse(third.hasIdle());
    }

    @Test
    void anAnsweredCallEndsACheck() throws NetworkException {
        connectToAll();
        halfOverdue(first, 2);
        assertEquals(List.of(0L, 1L, 0L), pings());

        first.exchange(GET, LIMIT_MS);
        pool.answered(first, "");
        first.send(HANG, LIMIT_MS).giveUp("overdue");
        assertFalse(third.hasIdle());
    }

    @Test
    void aCheckThatIsAnsweredAfterItsCallDoesNotCountForTheNext() throws NetworkException {
        connectToAll();
        servers.get(1).gate = new CompletableFuture<>();
        halfOverdue(first, 2);
        pool.answered(first, "");
        servers.get(1).gate.complete(null);
        assertEquals(List.of(0L, 1L, 0L), pings());

        first.exchange(GET, LIMIT_MS);
        first.send(HANG, LIMIT_MS).giveUp("overdue");
        assertFalse(third.hasIdle());
    }

    @Test
    void anAnswerFromBeforeTheCheckKeepsNoConnection() throws NetworkException {
        connectToAll();
        Exchange silent = first.send(HANG, LIMIT_MS);
        long began = Time.now();
        await("the clock moves", () -> Time.now() > began);
        third.exchange(GET, LIMIT_MS);

        silent.giveUp("overdue");
        assertFalse(second.hasIdle());
    }

    @Test
    void lastingServerErrorsCloseConnectionsOnlyIfNoOtherNodeAnswers() throws NetworkException {
        connectToAll();
        pool.answeredBadly(first, 503);
        pool.answeredBadly(second, 503);
        long began = Time.now();
        await("the errors have lasted", () -> Time.now() > began + 1000);
        pool.answeredBadly(first, 503);
        assertTrue(first.hasIdle());

        await("the connection is closed", () -> {
            pool.answeredBadly(first, 503);
            return !first.hasIdle();
        });
        assertTrue(second.hasIdle());
    }

    @Test
    void itStaysWithAGatewayThatHasClosedItsConnections() throws NetworkException {
        Credentials credentials = cluster.credentials();
        Pool behindGateway = new Pool(List.of(first.url()), credentials);
        behindGateway.setMembers(List.of(new Endpoint(second.url(), credentials, behindGateway.network())));
        Node gateway = behindGateway.pick();
        behindGateway.nodes().get(1).exchange(GET, LIMIT_MS);
        behindGateway.answered(gateway, "");

        assertSame(gateway, behindGateway.pick());
    }

    @Test
    void aWarmUpPingIsNoCheck() throws NetworkException {
        first.exchange(GET, LIMIT_MS);
        second.pinger().ping();
        assertEquals(List.of(0L, 1L, 0L), pings());

        first.send(HANG, LIMIT_MS).giveUp("overdue");
        assertFalse(second.hasIdle());
    }

    @Test
    void aSpareWithoutAConnectionIsDueAtOnceUntilThreePingsHaveFailed() throws Exception {
        connectToAll();
        servers.get(1).close();
        second.closeIdleConnections();
        for (int failed = 0; failed < 3; failed++) {
            assertTrue(second.pinger().due());
            second.pinger().ping();
            pings();
        }
        assertFalse(second.pinger().due());
    }

    @Test
    void aHintCostsARenewalNoHandshake() throws NetworkException {
        String leader = second.url().toString();
        pool.renewed(pool.pick(), leader);
        assertSame(first, pool.pick());

        connectToAll();
        pool.renewed(first, leader);
        assertSame(second, pool.pick());
    }

    @Test
    void itLeavesARestartedNodeForAConnectedOneUntilAHintNamesIt() throws Exception {
        third.exchange(GET, LIMIT_MS);
        pool.pick().exchange(GET, LIMIT_MS);
        pool.answered(first, "");
        assertSame(first, pool.pick());

        servers.get(0).closeConnections();
        await("the client sees the end of its connection", () -> !first.connected());
        assertSame(third, pool.pick());

        pool.answered(third, first.url().toString());
        assertSame(first, pool.pick());
    }

    @Test
    void onlyAPromptPollWarmsAConnectionAndOnlyOne() {
        Warmer warmer = cluster.warmer();
        warmer.enter();
        await("a spare node is pinged", () -> {
            warmer.afterPoll(first, 10);
            return second.pinger().dueAt() > 0;
        });
        warmer.afterPoll(first, 110);
        assertEquals(0, third.pinger().dueAt());

        warmer.afterPoll(first, 109);
        await("the connection is warm", third::hasIdle);
    }

    @Test
    void aPollWaitsForACallButNotForAWaiter() throws NetworkException {
        first.send(HANG.purpose(Purpose.WAIT), Time.FOREVER);
        assertFalse(first.allBusy());

        Exchange call = first.send(HANG, LIMIT_MS);
        assertTrue(first.allBusy());

        call.close();
        assertFalse(first.allBusy());
    }

    @Test
    void pollsGiveWayToSlowRenewals() {
        Members members = cluster.members();
        members.follow();
        await("the client polls", () -> servers.stream().anyMatch(server -> !server.paths.isEmpty()));

        members.noteRenewal(250);
        assertTrue(members.givesWay());

        members.noteRenewal(249);
        assertFalse(members.givesWay());
    }
}
