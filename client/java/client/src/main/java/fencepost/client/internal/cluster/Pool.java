package fencepost.client.internal.cluster;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Network;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Allowance;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Holds the nodes that the client knows, and chooses the node for each attempt. It prefers the leader, which saves a
 * hop. Otherwise it keeps using one node until that fails, and then picks the node that has had the longest time to
 * recover.
 *
 * <p><em>Configured</em> endpoints are those that the program gave; {@link Members} adds the others. A <em>spare</em>
 * is a node with TLS that is not in use, but to which the client keeps a connection ready for a failover.
 *
 * <p>A node that fails gets a <em>penalty</em>, which puts it behind the other nodes. A <em>hint</em> is the leader's
 * URL, which nodes send with their answers. A {@link Node} is one IP address of an endpoint.
 */
public final class Pool {
    /** How often host names are looked up in DNS: normally, and after a failure. */
    private static final long LOOKUP_EVERY_MS = 30_000;
    private static final long LOOKUP_AFTER_FAILURE_MS = 1000;
    /** How long {@link #pick} waits for DNS if no address is known yet. */
    private static final long LOOKUP_WAIT_MS = 1500;
    /** The longest penalty. That of a node that keeps timing out starts at a second, and doubles up to this. */
    private static final long MAX_PENALTY_MS = 8000;
    /**
     * After a node has failed, for how long the client does not switch back to it just because it is the leader. The
     * time is longer for a node that timed out, because each further try would cost another timeout.
     */
    private static final long AVOID_LEADER_MS = 10_000;
    private static final long AVOID_SILENT_LEADER_MS = 300_000;
    private static final int MAX_SPARES = 4;

    /**
     * The record of a node's latest failure. Times are by {@link Time#now}.
     *
     * @param lengthMs the length of the penalty; 0 unless the node timed out
     * @param until when the penalty ends. The pool picks the node with the earliest value, even if that is in the
     *     future
     * @param ignoreHintsUntil until when the pool ignores answers that name this node as the leader
     */
    private record Penalty(long lengthMs, long until, long ignoreHintsUntil) {
        long began() {
            return until - lengthMs;
        }
    }

    /**
     * Shared by all nodes. When a request on a reused connection is slow to be answered, it pings another node, to tell
     * a slow node from a network that drops connections.
     */
    private final Network network = new Network(this::nodes);
    private final List<Endpoint> configured;
    /** The configured endpoints, followed by the members that were discovered. */
    private volatile List<Endpoint> endpoints;
    private final Map<Node, Penalty> penalties = new ConcurrentHashMap<>();
    /** The node in use, or null if {@link #pick} has to choose one. */
    private final AtomicReference<Node> current = new AtomicReference<>();
    /** Forces a new connection to a node that keeps answering with server errors, since it may be a load balancer. */
    private final Reconnector reconnector = new Reconnector();
    /** The node that last answered a call with a success or a definite refusal, or null. */
    private volatile Node lastAnswered;

    Pool(List<BaseUrl> urls, Credentials credentials) {
        configured = urls.stream().map(url -> new Endpoint(url, credentials, network)).toList();
        endpoints = configured;
    }

    Network network() {
        return network;
    }

    List<Endpoint> configured() {
        return configured;
    }

    List<Endpoint> endpoints() {
        return endpoints;
    }

    void setMembers(List<Endpoint> members) {
        endpoints = Stream.concat(configured.stream(), members.stream()).distinct().toList();
    }

    public List<Node> nodes() {
        List<Node> nodes = new ArrayList<>();
        for (Endpoint endpoint : endpoints) {
            nodes.addAll(endpoint.nodes());
        }
        return nodes;
    }

    /** Returns whether each configured endpoint has an address. */
    public boolean allResolved() {
        return configured.stream().noneMatch(endpoint -> endpoint.nodes().isEmpty());
    }

    /**
     * Returns the nodes with TLS that are worth a spare connection. If the node in use is one of several configured
     * nodes, they are chosen from the configured nodes, and otherwise from all known nodes.
     */
    List<Node> spares(Node inUse) {
        List<Node> given = configured.stream().flatMap(endpoint -> endpoint.nodes().stream()).toList();
        List<Node> candidates = given.size() > 1 && given.contains(inUse) ? given : nodes();
        return candidates.stream().filter(node -> node != inUse && node.url().secure()).limit(MAX_SPARES).toList();
    }

    /**
     * Returns the node for the next attempt. It starts the DNS lookups that are due, but waits for them only if no
     * address is known at all. It throws if there is still no address after that wait.
     */
    public Node pick() throws NetworkException {
        for (Endpoint endpoint : endpoints) {
            // refresh starts a DNS lookup in the background if the last one is older than its argument.
            endpoint.refresh(endpoint.nodes().isEmpty() ? LOOKUP_AFTER_FAILURE_MS : LOOKUP_EVERY_MS);
        }
        Node chosen = current.get();
        if (chosen != null) {
            // If the node gave the latest answer, uses TLS, and now has no connection left, it has probably restarted.
            boolean restarted = chosen == lastAnswered && chosen.url().secure() && !chosen.connected();
            return restarted ? moveToConnectedSpare(chosen) : chosen;
        }
        awaitFirstAddress();
        List<Node> nodes = nodes();
        if (nodes.isEmpty()) {
            String reasons = configured.stream().map(Endpoint::failure).collect(Collectors.joining("; "));
            // false: no request was sent.
            throw new NetworkException(reasons, NetworkException.Kind.BROKEN, false, null);
        }
        penalties.keySet().retainAll(nodes);
        chosen = Collections.min(nodes, Comparator.comparingLong(node -> penaltyOf(node).until()));
        current.set(chosen);
        return chosen;
    }

    /**
     * Switches from a node that has probably restarted to a spare that is still connected, and returns that spare. A
     * restarted node is rarely the leader, so a new TLS handshake with it would be wasted. If no spare is suitable,
     * this returns {@code restarted}.
     */
    private Node moveToConnectedSpare(Node restarted) {
        for (Node spare : spares(restarted)) {
            // Never move from a configured node to a discovered one, because the configured node may be a gateway.
            boolean allowed = isConfigured(spare) || !isConfigured(restarted);
            // The spare must also have answered since its last failure, and have an idle connection.
            if (allowed && spare.heardAt() > penaltyOf(spare).began() && spare.hasIdle()) {
                // This penalty ends now, and blocks no hints. It only puts the node behind those that failed earlier or
                // never.
                penalties.put(restarted, new Penalty(0, Time.now(), 0));
                current.compareAndSet(restarted, spare);
                return spare;
            }
        }
        return restarted;
    }

    private boolean isConfigured(Node node) {
        return configured.stream().anyMatch(endpoint -> endpoint.nodes().contains(node));
    }

    /** Waits up to LOOKUP_WAIT_MS, while no address is known and a DNS lookup is still running. */
    private void awaitFirstAddress() {
        // An Allowance is a timeout that is used up in steps, here of 5 ms. spend() returns false when none of it is
        // left.
        Allowance allowance = new Allowance(LOOKUP_WAIT_MS, 5);
        while (nodes().isEmpty() && configured.stream().anyMatch(Endpoint::lookingUp) && allowance.spend() && !Threads.interrupted()) {
            Threads.sleep(allowance.stepMs());
        }
    }

    private Penalty penaltyOf(Node node) {
        return penalties.getOrDefault(node, new Penalty(0, 0, 0));
    }

    /**
     * Records that a node has answered, and switches to the leader if that is a configured node that has not failed
     * recently.
     *
     * @param leader the leader's URL as the answer names it, or the empty string
     */
    void answered(Node node, String leader) {
        penalties.remove(node);
        lastAnswered = node;
        // Calls work again, so discard the result of the network's last ping: the next timeout may have another cause.
        network.forgetCheck();
        reconnector.answered();
        if (node.isAt(leader)) {
            return;
        }
        // Switch only to a configured address: a program that has configured a proxy does not want it to be bypassed.
        for (Endpoint endpoint : configured) {
            for (Node other : endpoint.nodes()) {
                if (other.isAt(leader) && !failedRecently(other)) {
                    current.compareAndSet(node, other);
                }
            }
        }
    }

    /**
     * Like {@link #answered}, for a renewal. It switches to the leader only if that needs no new TLS handshake, because
     * after a failover all holders would perform that handshake at the same time.
     */
    void renewed(Node node, String leader) {
        // No handshake is needed if the leader is a known node that uses plain HTTP or is already connected. Otherwise,
        // drop the hint.
        boolean needsHandshake = nodes().stream().noneMatch(other -> other.isAt(leader) && (!other.url().secure() || other.connected()));
        answered(node, needsHandshake ? "" : leader);
    }

    private boolean failedRecently(Node leader) {
        return Time.now() < penaltyOf(leader).ignoreHintsUntil();
    }

    /**
     * Records that a node has failed, so that the next {@link #pick} chooses again.
     *
     * @param silent whether the node timed out. Each try of such a node costs a timeout, so its penalty doubles each
     *     time
     */
    public void failed(Node node, boolean silent) {
        long lengthMs = silent ? Math.min(Math.max(2 * penaltyOf(node).lengthMs(), 1000), MAX_PENALTY_MS) : 0;
        long until = Time.now() + lengthMs;
        penalties.put(node, new Penalty(lengthMs, until, until + (silent ? AVOID_SILENT_LEADER_MS : AVOID_LEADER_MS)));
        current.compareAndSet(node, null);
        for (Endpoint endpoint : endpoints) {
            endpoint.refresh(LOOKUP_AFTER_FAILURE_MS);
        }
    }

    /**
     * Counts an answer as a failure of the node: for example a server error, a 401, or a proxy's answer. Successes and
     * the cluster's definite refusals, such as lease_held, go to {@link #answered} instead.
     */
    void answeredBadly(Node node, int status) {
        failed(node, false);
        if (status >= 500) {
            reconnector.serverError(node);
        }
    }

    /** Closes the idle connections to all nodes, to free file descriptors when the process has none left. */
    void closeIdleConnections() {
        nodes().forEach(Node::closeIdleConnections);
    }
}
