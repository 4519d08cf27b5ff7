package fencepost.junit;

import fencepost.client.Fencepost;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * Implements the client of a Spring test context as a proxy. Spring caches the context, so it outlives the node of the
 * test that created it. Once that node has stopped, the proxy switches to the latest node that is running.
 */
final class FollowingClient implements InvocationHandler {
    private final Fencepost.Builder builder;
    /** The test node that {@link #client} uses. It is null until a node has run. */
    private FencepostServer server;
    private Fencepost client;
    /** The client to use while no node is running. It is null unless the context was created without a node. */
    private Fencepost withoutNode;
    private boolean closed;

    private FollowingClient(Fencepost.Builder builder) {
        this.builder = builder;
    }

    /** Returns a client that starts with the server {@code first} or, if that is null, with the latest running server. */
    static Fencepost create(Fencepost.Builder builder, FencepostServer first) {
        FollowingClient handler = new FollowingClient(builder);
        handler.moveTo(first == null ? RunningServers.latest() : first);
        return (Fencepost) Proxy.newProxyInstance(Fencepost.class.getClassLoader(), new Class<?>[] {Fencepost.class}, handler);
    }

    @Override
    public Object invoke(Object proxy, Method method, Object[] args) throws Throwable {
        if (method.getDeclaringClass() == Object.class) {
            return method.getName().equals("equals") ? proxy == args[0] : method.invoke(this, args);
        }
        if (method.getName().equals("close")) {
            close();
            return null;
        }
        try {
            return method.invoke(current(), args);
        } catch (InvocationTargetException e) {
            throw e.getCause();
        }
    }

    /**
     * Returns the client for the next call. If its node has stopped and another is running, this first switches to that
     * node.
     */
    private synchronized Fencepost current() {
        FencepostServer latest = RunningServers.latest();
        // Switch if the proxy is still open, a node is running, and the node that was used so far is not.
        if (!closed && latest != null && !RunningServers.contains(server)) {
            // Keep withoutNode open, because it is used again whenever no node is running.
            if (client != withoutNode) {
                client.close();
            }
            moveTo(latest);
        }
        return latest == null && withoutNode != null ? withoutNode : client;
    }

    /** Builds a client for the node. If {@code next} is null, it builds the client for times when no node is running. */
    private synchronized void moveTo(FencepostServer next) {
        if (next != null) {
            // Make this node grant higher tokens than the earlier nodes. The context's database would refuse lower ones
            // as stale.
            next.tokens().join();
            builder.endpoints(next.endpoint());
        }
        client = builder.build();
        server = next;
        if (next == null) {
            withoutNode = client;
        }
    }

    private synchronized void close() {
        closed = true;
        Stream.of(client, withoutNode).filter(Objects::nonNull).distinct().forEach(Fencepost::close);
    }
}
