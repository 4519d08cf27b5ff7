package fencepost.client.internal.read;

import fencepost.client.ClusterStatus;
import fencepost.client.Entry;
import fencepost.client.KeyInfo;
import fencepost.client.LeaseInfo;
import fencepost.client.UnavailableException;
import fencepost.client.internal.cluster.Call;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Refusal;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Stopwatch;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Optional;

/**
 * Implements the client's reads of keys, leases and the cluster's status. The last argument of each
 * {@code cluster.read} is a field name or a test by which a node's answer is told apart from a proxy's 200.
 */
public final class Reads {
    private static final int PAGE_SIZE = 1000;

    private Reads() { }

    public static Optional<Entry> get(Cluster cluster, String key) {
        Request request = Request.of("GET", "/v1/kv/" + Names.path(key)).header("Accept", "application/json");
        // The answer has the key's metadata, and its value in Base64.
        return ifFound(cluster.read("get " + key, request, "watermark"))
                .map(found -> new Entry(keyInfo(found), Base64.getDecoder().decode(found.text("value_base64"))));
    }

    public static List<KeyInfo> list(Cluster cluster, String prefix) {
        String path = "/v1/kv?limit=" + PAGE_SIZE + (prefix.isEmpty() ? "" : "&prefix=" + Names.escape(prefix));
        List<KeyInfo> keys = new ArrayList<>();
        String after = "";
        do {
            Request request = Request.of("GET", after.isEmpty() ? path : path + "&after=" + Names.escape(after));
            Document page = cluster.read("list keys", request, Reads::isPage).run().document();
            page.objects("keys").forEach(key -> keys.add(keyInfo(key)));
            after = page.text("next");
        } while (!after.isEmpty());
        return Collections.unmodifiableList(keys);
    }

    public static Optional<LeaseInfo> getLease(Cluster cluster, String name) {
        Request request = Request.of("GET", "/v1/leases/" + Names.path(name));
        return ifFound(cluster.read("get lease " + name, request, "last_token")).map(lease -> new LeaseInfo(
                lease.text("name"), lease.objects("holders").stream().map(Reads::holder).toList(), (int) lease.number("slots"),
                lease.number("queue_length"), lease.number("last_token")));
    }

    /** Returns whether the body looks like a node's page of a key listing, and not like other JSON with a field "keys". */
    private static boolean isPage(Document answer) {
        boolean hasKey = answer.objects("keys").stream().anyMatch(key -> key.has("key"));
        // An empty last page has neither a key nor "next". isOurs accepts it, because it has no fields besides the
        // given ones.
        return answer.has("keys") && (answer.has("next") || hasKey || answer.isOurs("keys", "next"));
    }

    /** Returns whether the body looks like a node's cluster status. Normally that has the cluster's ID. */
    private static boolean isStatus(Document answer) {
        // Without the ID, it must list nodes. It must also name a leader, or pass isOurs, which accepts a body that has
        // no fields besides the given ones.
        boolean abridged = answer.has("leader") || answer.isOurs("nodes", "term", "index", "clock_ms", "floor");
        return answer.has("cluster_id") || answer.has("nodes") && abridged;
    }

    public static ClusterStatus status(Cluster cluster, long timeoutMs) {
        Call call = cluster.read("get the cluster's status", Request.of("GET", "/v1/cluster"), Reads::isStatus);
        Stopwatch began = Stopwatch.start();
        // The patience is only half of the timeout, so that the call normally fails with the error of an attempt, which
        // names the cause. The hard stop at the full timeout is for an attempt that hangs.
        call.patience(timeoutMs / 2).stopWhen(() -> began.elapsedMs() < timeoutMs
                ? null
                : new UnavailableException("get the cluster's status: unavailable: no answer within " + timeoutMs + " ms", null));
        Document status = call.run().document();
        List<ClusterStatus.Member> members = status.objects("nodes").stream()
                .map(node -> new ClusterStatus.Member(node.text("name"), node.text("http_addr"), node.text("role"), node.flag("healthy")))
                .toList();
        return new ClusterStatus(status.text("cluster_id"), status.text("leader"), members, status.texts("problems"));
    }

    /** Runs the call and returns the answer's body, or an empty result if the node answers not_found. */
    private static Optional<Document> ifFound(Call call) {
        try {
            return Optional.of(call.run().document());
        } catch (Refusal refusal) {
            if (refusal.is("not_found")) {
                return Optional.empty();
            }
            throw refusal;
        }
    }

    private static KeyInfo keyInfo(Document key) {
        return new KeyInfo(key.text("key"), key.number("version"), key.number("token"), key.number("watermark"),
                key.text("content_type"), key.text("lease"));
    }

    private static LeaseInfo.Holder holder(Document holder) {
        return new LeaseInfo.Holder(holder.text("holder"), holder.number("token"), (int) holder.number("take"),
                Duration.ofMillis(holder.number("expires_in_ms")), holder.textMap("metadata"));
    }
}
