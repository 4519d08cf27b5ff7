package fencepost.junit;

import java.util.Deque;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedDeque;

/** The servers of this JVM that have started, and have not been closed. */
final class RunningServers {
    private static final Deque<FencepostServer> SERVERS = new ConcurrentLinkedDeque<>();

    private RunningServers() {
    }

    static void add(FencepostServer server) {
        SERVERS.push(server);
    }

    static void remove(FencepostServer server) {
        SERVERS.remove(server);
    }

    static boolean contains(FencepostServer server) {
        return SERVERS.contains(server);
    }

    /** Returns the running server that started last, or null if none is running. */
    static FencepostServer latest() {
        return SERVERS.peek();
    }

    /** Returns the server that has exactly these endpoints, or null. */
    static FencepostServer at(List<String> endpoints) {
        return SERVERS.stream().filter(server -> endpoints.equals(List.of(server.endpoint()))).findFirst().orElse(null);
    }
}
