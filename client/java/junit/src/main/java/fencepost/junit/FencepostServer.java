package fencepost.junit;

import fencepost.client.Fencepost;
import fencepost.client.Lease;
import fencepost.client.LeaseRequest;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.shared.Fixtures;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedDeque;

/**
 * A fresh node on free ports, for tests. A test can take leases away from their holders through it. It needs the
 * program {@code fencepost}, at {@code FENCEPOST_BIN} or on the {@code PATH}. It works without JUnit; with JUnit, use
 * {@link FencepostExtension}.
 *
 * <p>While it runs, every new client without endpoints of its own uses this node, and ignores the {@code FENCEPOST_}
 * variables. If several servers are running, such a client uses the one that started last. So in tests that run in
 * parallel, pass {@link #endpoint} to your code.
 */
public final class FencepostServer implements AutoCloseable {
    /** How long the new holder in {@link #replace}, the <i>successor</i>, waits for the lease at most. */
    private static final Duration HANDOVER = Duration.ofMinutes(1);

    private final DevProcess process;
    private final String endpoint;
    private final Fencepost client;
    /**
     * For Spring tests that share a database: makes this node grant higher fencing tokens than the nodes of earlier
     * tests.
     */
    private final TokenSequence tokens;
    private final Queue<Lease> successors = new ConcurrentLinkedDeque<>();

    private FencepostServer(DevProcess process, String endpoint) {
        this.process = process;
        this.endpoint = endpoint;
        // Make this node the default of new clients in this process.
        Fixtures.started(endpoint);
        this.client = Fencepost.builder().endpoints(endpoint).build();
        this.tokens = new TokenSequence(endpoint);
        RunningServers.add(this);
    }

    /**
     * Starts a node, and waits until it is ready.
     *
     * @throws IllegalStateException if the program is missing, or doesn't start
     */
    public static FencepostServer start() {
        String program = System.getenv("FENCEPOST_BIN");
        return start(program == null || program.isEmpty() ? "fencepost" : program);
    }

    static FencepostServer start(String program) {
        DevProcess process = new DevProcess(program);
        try {
            return new FencepostServer(process, process.awaitEndpoint());
        } catch (RuntimeException e) {
            process.stop();
            throw e;
        }
    }

    /** Returns the URL of the node. */
    public String endpoint() {
        return endpoint;
    }

    /** Returns a client of the node, which is closed with the server. */
    public Fencepost client() {
        return client;
    }

    /**
     * Takes a lease away from its holders. A holder in this process has learned of the loss when this returns. Other
     * holders find out at their next renewal or write.
     */
    public void revoke(String name) {
        // Token 0 means all holders.
        revoke(name, 0);
    }

    /** Like {@link #revoke(String)}, for one holder of a shared lease. */
    public void revoke(String name, long token) {
        // The node answers with the revoked tokens. Report the loss to their holders in this process.
        Fixtures.revoked(endpoint, name, process.ask("revoke", name, token).list("tokens"));
    }

    /**
     * Gives a lease to a new holder without telling the old one, as happens when a holder pauses for longer than its
     * TTL.
     *
     * @return the successor's lease, which is held until it is closed or revoked, or the server stops
     */
    public Lease replace(String name) {
        // Token 0 means all holders.
        return replace(name, 0);
    }

    /** Like {@link #replace(String)}, for one holder of a shared lease. */
    public Lease replace(String name, long token) {
        Document answer = process.ask("replace", name, token);
        // The node answers with the former holders' tokens. Make those in this process go on believing that they hold
        // the lease.
        Fixtures.replaced(endpoint, name, answer.list("tokens"));
        // The node also says how the successor must ask for the lease: with which label, how many slots the lease has,
        // and how many of them to take. When that request arrives, the node releases the former holders.
        Document wanted = answer.object("successor");
        LeaseRequest request = client.lease(name).holder(wanted.text("holder")).slots((int) wanted.number("slots"))
                .take((int) wanted.number("take")).ttl(Duration.ofDays(1)).waitUpTo(HANDOVER);
        // Acquire on a new thread. The calling thread may be the former holder's, and the client could then warn that
        // the thread waits for a lease that it holds itself.
        Lease successor = CompletableFuture.supplyAsync(request::acquire, task -> new Thread(task, "fencepost-successor").start()).join();
        successors.add(successor);
        return successor;
    }

    TokenSequence tokens() {
        return tokens;
    }

    /** Stops the node, and removes its data. */
    @Override
    public void close() {
        RunningServers.remove(this);
        // Record this node's highest token for the nodes of later tests.
        tokens.leave();
        successors.forEach(Lease::stopRenewing);
        client.close();
        Fixtures.stopped(endpoint);
        process.stop();
    }
}
