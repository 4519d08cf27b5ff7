package fencepost.client.internal.cluster;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Network;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * One URL of the cluster, with a {@link Node} for each IP address to which its host name resolves. DNS lookups run in
 * the background. If a lookup fails, the endpoint keeps the addresses of the last successful one.
 */
final class Endpoint {
    private static final int MAX_ADDRESSES = 32;

    private final BaseUrl url;
    private final Credentials credentials;
    /** What the client knows about its network path to the cluster. All nodes share it; this class only passes it on. */
    private final Network network;
    /** Whether the URL's host is an IP address, which needs no DNS lookup. */
    private final boolean literal;
    private volatile List<Node> nodes = List.of();
    private volatile String failure;
    /** When the last lookup finished, on the monotonic clock. Until the first one, it is far in the past. */
    private volatile long lookedUp = -Time.FOREVER;
    private final AtomicBoolean lookingUp = new AtomicBoolean();
    private volatile Future<?> lookup = CompletableFuture.completedFuture(null);

    Endpoint(BaseUrl url, Credentials credentials, Network network) {
        this.url = url;
        this.credentials = credentials;
        this.network = network;
        this.literal = url.hostIsAddress();
        // This text applies until the first lookup has finished.
        this.failure = "no name server has answered for " + url.host();
        // For an IP address, lookUp only creates the node, and does not block.
        if (literal) {
            lookUp();
        }
    }

    BaseUrl url() {
        return url;
    }

    List<Node> nodes() {
        return nodes;
    }

    /** Returns why the lookup has found no address. It is meaningful only while there are no nodes. */
    String failure() {
        return failure;
    }

    boolean lookingUp() {
        return lookingUp.get();
    }

    /**
     * Starts a lookup in the background, unless one is running or the last one finished less than maxAgeMs ago. Returns
     * the future of the latest lookup.
     */
    Future<?> refresh(long maxAgeMs) {
        if (!literal && Time.now() - lookedUp >= maxAgeMs && lookingUp.compareAndSet(false, true)) {
            lookup = Threads.start(this::lookUp);
        }
        return lookup;
    }

    private void lookUp() {
        try {
            nodes = Arrays.stream(InetAddress.getAllByName(url.host())).distinct().limit(MAX_ADDRESSES).map(this::nodeAt).toList();
        } catch (UnknownHostException e) {
            failure = "looking up " + url.host() + ": " + Log.describe(e);
        } finally {
            lookedUp = Time.now();
            lookingUp.set(false);
        }
    }

    /** Returns the existing node for the address, so that its connections are kept, or else a new node. */
    private Node nodeAt(InetAddress address) {
        for (Node node : nodes) {
            if (node.address().equals(address)) {
                return node;
            }
        }
        return new Node(url, address, credentials::tls, network);
    }
}
