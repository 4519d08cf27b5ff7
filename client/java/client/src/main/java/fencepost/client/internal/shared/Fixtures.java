package fencepost.client.internal.shared;

import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.lease.Renewer;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Time;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedDeque;

/** Lets the test server of the JUnit module ({@code FencepostServer}) influence the clients in the same process. */
public final class Fixtures {
    /** The endpoints of the servers that are running, the latest first. */
    private static final Deque<String> SERVERS = new ConcurrentLinkedDeque<>();

    private Fixtures() { }

    /**
     * Returns the environment variables from which new clients take their settings. While a test server runs, the
     * result has only that server's endpoint. This substitute is needed because a JVM can't change its own environment.
     */
    public static Map<String, String> environment() {
        String latest = SERVERS.peek();
        return latest == null ? System.getenv() : Map.of("FENCEPOST_ENDPOINTS", latest);
    }

    public static void started(String endpoint) {
        SERVERS.push(endpoint);
    }

    public static void stopped(String endpoint) {
        SERVERS.remove(endpoint);
    }

    /**
     * Called after a test has taken a lease away from the holders of these tokens. The holders in this process learn of
     * the loss immediately, and not only at their next renewal.
     */
    public static void revoked(String endpoint, String name, List<?> tokens) {
        // heldAt returns a keeper for each such holder: the object that tracks its lease. endedByCluster marks the
        // lease as lost, with this reason and without a cause.
        Renewer.heldAt(BaseUrl.parse(endpoint), name, tokens).forEach(keeper -> keeper.endedByCluster("released", null));
    }

    /**
     * Called when a test is about to give the lease of these tokens' holders to a successor, without telling them. It
     * acts as if their leases had just been renewed for a day. So they go on believing that they hold the lease, like a
     * process that was paused.
     */
    public static void replaced(String endpoint, String name, List<?> tokens) {
        Renewer.heldAt(BaseUrl.parse(endpoint), name, tokens).forEach(keeper -> keeper.extend(Time.DAY_MS, Stopwatch.start()));
    }
}
