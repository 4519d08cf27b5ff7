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
 * The cluster's answer to a successful acquire, with the operations that need only that answer.
 *
 * @param document the answer's JSON body
 * @param renewalTtlMs the TTL that renewals ask for, which may differ from the TTL of the grant
 * @param sent a stopwatch that was started just before the answered request was sent
 * @param clusterId the ID of the cluster that granted the lease, or the empty string if the answer had none
 */
record Grant(String name, long token, Document document, long renewalTtlMs, Stopwatch sent, String clusterId) {
    /** How long a release or a cancel is retried. */
    static final long CLEANUP_MS = 10_000;

    /** Returns the lease's first term: the client's deadline for the lease, and when the first renewal is due. */
    Term term() {
        long ttlMs = document.number("ttl_ms");
        // The lease expires ms after the request was sent: expires_in_ms began to count only after the request had
        // waited for waited_ms.
        long ms = document.number("expires_in_ms") + document.number("waited_ms");
        // The client's deadline is earlier by a safety margin, a tenth of ttlMs. The shorter TTL times the first
        // renewal.
        return Term.of(sent, ms, ttlMs, Math.min(ttlMs, renewalTtlMs));
    }

    /**
     * Returns whether the cluster ID of a later answer differs from the grant's. A new cluster may have issued the same
     * token to another holder. If either ID is unknown, the result is false.
     */
    boolean isFromOtherCluster(String answeredBy) {
        return !clusterId.isEmpty() && !answeredBy.isEmpty() && !clusterId.equals(answeredBy);
    }

    /** Returns the JSON fields of a renewal. They include the TTL only if it differs from that of the grant. */
    Map<String, Object> renewal() {
        return Json.object("token", token, "ttl_ms", renewalTtlMs == document.number("ttl_ms") ? null : renewalTtlMs);
    }

    /** Releases the lease, and returns whether the token still held it. */
    boolean release(Cluster cluster, long patienceMs) {
        Request request = Request.post("/v1/leases/" + Names.path(name) + "/release", Json.object("token", token));
        // The call gets a new idempotency key. "released" is the field that tells a node's answer from a proxy's 200.
        Call call = cluster.change("release " + name, request.purpose(Purpose.RELEASE), Cluster.newKey(), "released");
        return call.patience(patienceMs).run().document().flag("released");
    }

    /** Tries once to release a lease that is about to expire anyway, and ignores a failure. */
    void releaseIfPossible(Cluster cluster) {
        try {
            // A patience of 0 means no retries, except at other nodes if the request could not be sent.
            release(cluster, 0);
        } catch (FencepostException e) {
            // The lease will expire.
        }
    }
}
