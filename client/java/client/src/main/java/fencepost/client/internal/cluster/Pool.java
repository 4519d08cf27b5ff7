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
 * Chooses whom to ask. It prefers the leader, which saves a hop. Otherwise it stays with a node until that fails, and then takes
 * the one that has had longest to recover.
 */
public final class Pool {
    private static final long LOOKUP_EVERY_MS = 30_000;
    private static final long LOOKUP_AFTER_FAILURE_MS = 1000;
    private static final long LOOKUP_WAIT_MS = 1500;
    private static final long MAX_PENALTY_MS = 8000;
    /** How long the client keeps to a follower after the leader has failed it. Trying a silent leader again costs a timeout. */
    private static final long AVOID_LEADER_MS = 10_000;
    private static final long AVOID_SILENT_LEADER_MS = 300_000;
    private static final int MAX_SPARES = 4;

    private record Penalty(long lengthMs, long until, long ignoreHintsUntil) {
        long began() {
            return until - lengthMs;
        }
    }

    private final Network network = new Network(this::nodes);
    private final List<Endpoint> configured;
    /** The configured endpoints, and then those that were learned from the cluster. */
    private volatile List<Endpoint> endpoints;
    private final Map<Node, Penalty> penalties = new ConcurrentHashMap<>();
    private final AtomicReference<Node> current = new AtomicReference<>();
    private final Reconnector reconnector = new Reconnector();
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

    /** Returns the nodes with TLS that are worth a warm connection: the other configured ones, or else the members. */
    List<Node> spares(Node inUse) {
        List<Node> given = configured.stream().flatMap(endpoint -> endpoint.nodes().stream()).toList();
        List<Node> candidates = given.size() > 1 && given.contains(inUse) ? given : nodes();
        return candidates.stream().filter(node -> node != inUse && node.url().secure()).limit(MAX_SPARES).toList();
    }

    /** It waits for DNS only while no name has ever had an address. */
    public Node pick() throws NetworkException {
        for (Endpoint endpoint : endpoints) {
            endpoint.refresh(endpoint.nodes().isEmpty() ? LOOKUP_AFTER_FAILURE_MS : LOOKUP_EVERY_MS);
        }
        Node chosen = current.get();
        if (chosen != null) {
            boolean restarted = chosen == lastAnswered && chosen.url().secure() && !chosen.connected();
            return restarted ? moveToConnectedSpare(chosen) : chosen;
        }
        awaitFirstAddress();
        List<Node> nodes = nodes();
        if (nodes.isEmpty()) {
            String reasons = configured.stream().map(Endpoint::failure).collect(Collectors.joining("; "));
            throw new NetworkException(reasons, NetworkException.Kind.BROKEN, false, null);
        }
        penalties.keySet().retainAll(nodes);
        chosen = Collections.min(nodes, Comparator.comparingLong(node -> penaltyOf(node).until()));
        current.set(chosen);
        return chosen;
    }

    /** A node that has closed all its connections has probably restarted. It then rarely leads, so a handshake would be wasted. */
    private Node moveToConnectedSpare(Node restarted) {
        for (Node spare : spares(restarted)) {
            boolean allowed = isConfigured(spare) || !isConfigured(restarted); // a configured node may be a gateway
            if (allowed && spare.heardAt() > penaltyOf(spare).began() && spare.hasIdle()) {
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

    private void awaitFirstAddress() {
        Allowance allowance = new Allowance(LOOKUP_WAIT_MS, 5);
        while (nodes().isEmpty() && configured.stream().anyMatch(Endpoint::lookingUp) && allowance.spend() && !Threads.interrupted()) {
            Threads.sleep(allowance.stepMs());
        }
    }

    private Penalty penaltyOf(Node node) {
        return penalties.getOrDefault(node, new Penalty(0, 0, 0));
    }

    /** Takes an answer, with the URL of the leader that it names. That is empty if it names none. */
    void answered(Node node, String leader) {
        penalties.remove(node);
        lastAnswered = node;
        network.forgetCheck();
        reconnector.answered();
        if (node.isAt(leader)) {
            return;
        }
        // Only a configured address counts: whoever gave the address of a proxy wants it to be used.
        for (Endpoint endpoint : configured) {
            for (Node other : endpoint.nodes()) {
                if (other.isAt(leader) && !failedRecently(other)) {
                    current.compareAndSet(node, other);
                }
            }
        }
    }

    /** Takes the answer to a renewal. For that, the leader is not worth a handshake, which all holders would make at once. */
    void renewed(Node node, String leader) {
        boolean needsHandshake = nodes().stream().noneMatch(other -> other.isAt(leader) && (!other.url().secure() || other.connected()));
        answered(node, needsHandshake ? "" : leader);
    }

    private boolean failedRecently(Node leader) {
        return Time.now() < penaltyOf(leader).ignoreHintsUntil();
    }

    /** A silent node costs a timeout at each try, so it goes further back each time. */
    public void failed(Node node, boolean silent) {
        long lengthMs = silent ? Math.min(Math.max(2 * penaltyOf(node).lengthMs(), 1000), MAX_PENALTY_MS) : 0;
        long until = Time.now() + lengthMs;
        penalties.put(node, new Penalty(lengthMs, until, until + (silent ? AVOID_SILENT_LEADER_MS : AVOID_LEADER_MS)));
        current.compareAndSet(node, null);
        for (Endpoint endpoint : endpoints) {
            endpoint.refresh(LOOKUP_AFTER_FAILURE_MS);
        }
    }

    /** Takes an answer that is neither a result nor a refusal. */
    void answeredBadly(Node node, int status) {
        failed(node, false);
        if (status >= 500) {
            reconnector.serverError(node);
        }
    }

    /** Frees descriptors when the process has none left. */
    void closeIdleConnections() {
        nodes().forEach(Node::closeIdleConnections);
    }
}
