package fencepost.client.internal.read;

import fencepost.client.Watch;
import fencepost.client.WatchRequest;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.http.Names;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;

/**
 * Implements {@link WatchRequest}: the immutable settings of a watch, from which {@link #open} builds the HTTP request.
 *
 * @param from the log index at which to start, or 0 for the events from now on
 * @param kinds the kinds of events to deliver; empty for all
 * @param renewals whether to deliver the events of renewals, too
 */
public record WatchCall(Cluster cluster, String prefix, long from, List<Kind> kinds, boolean renewals) implements WatchRequest {
    /** A stream without a message for this long counts as dead. A healthy node sends its position every 10 seconds. */
    private static final long SILENCE_MS = 25_000;

    @Override
    public WatchRequest from(long index) {
        if (index < 0) {
            throw new IllegalArgumentException("an index can't be negative: " + index);
        }
        return new WatchCall(cluster, prefix, index, kinds, renewals);
    }

    @Override
    public WatchRequest kinds(Kind... wanted) {
        return new WatchCall(cluster, prefix, from, List.of(wanted), renewals);
    }

    @Override
    public WatchRequest withRenewals() {
        return new WatchCall(cluster, prefix, from, kinds, true);
    }

    @Override
    public Watch open() {
        List<String> query = new ArrayList<>();
        if (!prefix.isEmpty()) {
            query.add("prefix=" + Names.escape(prefix));
        }
        kinds.forEach(kind -> query.add("kind=" + kind.name().toLowerCase(Locale.ROOT)));
        if (renewals) {
            query.add("renewals=true");
        }
        String path = "/v1/watch?" + String.join("&", query);
        Route route = new Route("watch", path, cluster.patienceMs(), SILENCE_MS, Route.SignOfLife.COMPLETE_MESSAGE);
        // The Position tracks how far the watch has read.
        return Watcher.open(cluster, route, new Position(cluster.pool(), from));
    }
}
