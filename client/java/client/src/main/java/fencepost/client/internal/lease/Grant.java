package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.internal.cluster.Call;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import fencepost.client.internal.runtime.Stopwatch;
import java.util.Map;

/**
 * The answer to an acquire.
 *
 * @param renewalTtlMs the TTL of its renewals, which may differ from that of the grant
 * @param sent started before the request that was answered
 * @param clusterId of the cluster that has answered; empty if it was not told
 */
record Grant(String name, long token, Document document, long renewalTtlMs, Stopwatch sent, String clusterId) {
    /** How long a release or a cancel is retried. */
    static final long CLEANUP_MS = 10_000;

    Term term() {
        long ttlMs = document.number("ttl_ms");
        long ms = document.number("expires_in_ms") + document.number("waited_ms");
        return Term.of(sent, ms, ttlMs, Math.min(ttlMs, renewalTtlMs));
    }

    /** Returns whether an answer is from a new cluster, which may have issued the same token to another holder. */
    boolean isFromOtherCluster(String answeredBy) {
        return !clusterId.isEmpty() && !answeredBy.isEmpty() && !clusterId.equals(answeredBy);
    }

    /** Returns the fields of a renewal. */
    Map<String, Object> renewal() {
        return Json.object("token", token, "ttl_ms", renewalTtlMs == document.number("ttl_ms") ? null : renewalTtlMs);
    }

    /** Gives the lease back, and returns whether the token still held it. */
    boolean release(Cluster cluster, long patienceMs) {
        Request request = Request.post("/v1/leases/" + Names.path(name) + "/release", Json.object("token", token));
        Call call = cluster.change("release " + name, request.purpose(Purpose.RELEASE), Cluster.newKey(), "released");
        return call.patience(patienceMs).run().document().flag("released");
    }

    /** Makes one attempt to give back a lease that is about to expire anyway. */
    void releaseIfPossible(Cluster cluster) {
        try {
            release(cluster, 0);
        } catch (FencepostException e) {
            // The cluster will end the lease itself.
        }
    }
}
