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

/** A URL, with a node for each of its addresses. It keeps the last good ones while DNS fails. */
final class Endpoint {
    private static final int MAX_ADDRESSES = 32;

    private final BaseUrl url;
    private final Credentials credentials;
    private final Network network;
    private final boolean literal;
    private volatile List<Node> nodes = List.of();
    private volatile String failure;
    private volatile long lookedUp = -Time.FOREVER;
    private final AtomicBoolean lookingUp = new AtomicBoolean();
    private volatile Future<?> lookup = CompletableFuture.completedFuture(null);

    Endpoint(BaseUrl url, Credentials credentials, Network network) {
        this.url = url;
        this.credentials = credentials;
        this.network = network;
        this.literal = url.hostIsAddress();
        this.failure = "no name server has answered for " + url.host();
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

    /** Returns why there are no nodes. */
    String failure() {
        return failure;
    }

    boolean lookingUp() {
        return lookingUp.get();
    }

    /** Looks the name up in the background, unless the last lookup is younger than this. It returns the latest lookup. */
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

    private Node nodeAt(InetAddress address) {
        for (Node node : nodes) {
            if (node.address().equals(address)) {
                return node;
            }
        }
        return new Node(url, address, credentials::tls, network);
    }
}
