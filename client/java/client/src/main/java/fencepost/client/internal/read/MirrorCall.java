package fencepost.client.internal.read;

import fencepost.client.Mirror;
import fencepost.client.MirrorRequest;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.runtime.Time;
import java.util.Locale;
import java.util.Objects;

/**
 * Implements {@link MirrorRequest}: the immutable settings of a mirror, from which {@link #open} builds the HTTP request.
 *
 * @param only the one kind to mirror, or null for both
 */
public record MirrorCall(Cluster cluster, String prefix, Kind only) implements MirrorRequest {
    /** A stream without a byte for this long counts as dead. A healthy node sends a heartbeat every 3 seconds. */
    private static final long SILENCE_MS = 7000;

    @Override
    public MirrorRequest kind(Kind kind) {
        return new MirrorCall(cluster, prefix, Objects.requireNonNull(kind, "kind"));
    }

    @Override
    public Mirror open() {
        // stopReason returns an exception if the thread is interrupted or the client is closed.
        RuntimeException stopped = cluster.stopReason("mirror");
        if (stopped != null) {
            throw stopped;
        }
        String path = "/v1/mirror?prefix=" + Names.escape(prefix);
        if (only != null) {
            path += "&kind=" + only.name().toLowerCase(Locale.ROOT);
        }
        return new RunningMirror(cluster, new Route("mirror", path, Time.FOREVER, SILENCE_MS, Route.SignOfLife.ANY_BYTE));
    }
}
