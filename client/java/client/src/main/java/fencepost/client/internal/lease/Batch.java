package fencepost.client.internal.lease;

import fencepost.client.FencepostException;
import fencepost.client.internal.cluster.Call;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Hedge;
import fencepost.client.internal.cluster.Refusal;
import fencepost.client.internal.cluster.Reply;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;

/** Leases that are all renewed when one of them is due. It ends with its last lease. */
final class Batch {
    /** What a node takes in one request. */
    private static final int MAX_BYTES = 1_000_000;
    private static final int MAX_OPEN_RENEWALS = 16;
    private static final long MAX_PAUSE_MS = 500;
    /** The least TTL with which a first attempt lets the leader wait for other renewals. */
    private static final long MIN_TTL_TO_WAIT_MS = 1500;
    /** How a proxy that limits paths or sizes refuses a batch. */
    private static final Set<Integer> BATCH_REFUSALS = Set.of(400, 403, 404, 405, 413);

    private final Cluster cluster;
    private final Renewer renewer;
    private final Renewer.Group group;
    private final Hedge hedge = new Hedge(MAX_OPEN_RENEWALS);
    /** By their tokens. They change under the renewer's lock, as do the next two fields. */
    private final Map<Long, Keeper> keepers = new ConcurrentHashMap<>();
    private int bytes;
    private volatile long shortestTtlMs = Time.FOREVER;
    /** The latest renewal sets this back when it ends. Only that renewal uses the fields below. */
    private final AtomicBoolean renewing = new AtomicBoolean();
    private int failures;
    private long firstAttemptAt;
    private volatile long pausedUntil;

    Batch(Cluster cluster, Renewer renewer, Renewer.Group group) {
        this.cluster = cluster;
        this.renewer = renewer;
        this.group = group;
    }

    Renewer.Group group() {
        return group;
    }

    boolean isEmpty() {
        return keepers.isEmpty();
    }

    /** After a restore, or at a cluster that was set up anew, two leases could have the same token. */
    boolean fits(Keeper keeper) {
        return keepers.size() < group.maxLeases() && bytes + bytesOf(keeper) <= MAX_BYTES && !keepers.containsKey(keeper.grant().token());
    }

    /** No character of a name takes more than three bytes in JSON. */
    private static int bytesOf(Keeper keeper) {
        return 3 * keeper.grant().name().length() + 80;
    }

    void add(Keeper keeper) {
        keepers.put(keeper.grant().token(), keeper);
        bytes += bytesOf(keeper);
        shortestTtlMs = Math.min(shortestTtlMs, keeper.grant().renewalTtlMs());
    }

    void remove(Keeper keeper) {
        keepers.remove(keeper.grant().token());
        bytes -= bytesOf(keeper);
        if (keepers.isEmpty() && !renewing.get()) {
            hedge.close();
        }
    }

    /** Returns how often the clocks are read, in case the machine has slept. */
    long stepMs() {
        return shortestTtlMs / 20;
    }

    /** Ends the leases whose deadline has passed, and starts a renewal if one is due. It returns the time to the next step. */
    long step() {
        boolean busy = renewing.get();
        long leftMs = stepMs();
        long dueInMs = Time.FOREVER;
        for (Keeper keeper : keepers.values()) {
            if (keeper.held()) {
                leftMs = Math.min(leftMs, keeper.term().leftMs());
                dueInMs = Math.min(dueInMs, keeper.term().dueInMs());
            }
        }
        if (busy) {
            return leftMs;
        }
        if (dueInMs > 0) {
            hedge.close();
        }
        long startInMs = Math.max(dueInMs, pausedUntil - Time.now());
        if (startInMs > 0) {
            return Math.min(leftMs, startInMs);
        }
        startRenewal();
        return leftMs;
    }

    private void startRenewal() {
        renewing.set(true);
        boolean started = false;
        try {
            started = renewer.start(this::renew);
        } finally {
            if (!started) {
                renewing.set(false);
            }
        }
    }

    private void renew() {
        List<Keeper> asked = List.copyOf(keepers.values());
        boolean succeeded = false;
        if (failures == 0) {
            firstAttemptAt = Time.now();
        }
        try {
            Request request = renewalOf(asked);
            if (failures == 0 && shortestTtlMs >= MIN_TTL_TO_WAIT_MS && group.maxLeases() == Renewer.MAX_BATCH_LEASES) {
                request = request.header("Fencepost-Can-Wait", "true");
            }
            Reply reply = oneAttempt(cluster.read("renew", request, Batch::isRenewal))
                    .awaitRoute(asked.size() == 1) // for a batch, the proxy may only lack that path
                    .sender(hedge)
                    .run();
            succeeded = settle(reply);
        } catch (FencepostException e) {
            fail(asked, e);
        } finally {
            cluster.members().noteRenewal(Time.now() - firstAttemptAt);
            failures = succeeded ? 0 : failures + 1;
            pausedUntil = succeeded ? 0 : Time.now() + Time.backoffMs(failures - 1, Math.min(shortestTtlMs / 12, MAX_PAUSE_MS));
            keepers.values().forEach(keeper -> renewer.regroup(keeper, group.denied()));
            renewing.set(false);
            if (keepers.isEmpty()) {
                hedge.close();
            }
        }
    }

    /**
     * A call returns after each failure, so that the next one has the leases of that moment. Renewals begin after a third of
     * the TTL. So two nodes may hang for a sixth each, and a third still has time (C6).
     */
    private Call oneAttempt(Call call) {
        return call.patience(0)
                .maxAttempt(Math.min(shortestTtlMs / 6, Cluster.ATTEMPT_MS))
                .stopWhen(() -> keepers.isEmpty() ? new FencepostException("the batch has no leases any more") : null);
    }

    /** A single lease has a path of its own, which works also at a proxy that refuses batches. */
    private static Request renewalOf(List<Keeper> asked) {
        if (asked.size() == 1) {
            Grant grant = asked.get(0).grant();
            return Request.post("/v1/leases/" + Names.path(grant.name()) + "/renew", grant.renewal()).purpose(Purpose.RENEWAL);
        }
        List<Map<String, Object>> leases = new ArrayList<>();
        for (Keeper keeper : asked) {
            Map<String, Object> lease = keeper.grant().renewal();
            lease.put("name", keeper.grant().name());
            leases.add(lease);
        }
        return Request.post("/v1/renew", Json.object("leases", leases)).purpose(Purpose.RENEWAL);
    }

    /** The answer may be to an earlier attempt, which had the other form. */
    private static boolean isRenewal(Document answer) {
        return answer.has("expires_in_ms") || answer.objects("results").stream().anyMatch(result -> result.has("token"));
    }

    /** The results may be those of an earlier attempt, which had other leases. It returns false if a retry has to pause. */
    private boolean settle(Reply reply) {
        boolean answered = false;
        boolean refused = false;
        for (Document result : reply.document().has("results") ? reply.document().objects("results") : List.of(reply.document())) {
            Keeper keeper = keepers.get(result.number("token"));
            if (keeper == null || !keeper.grant().name().equals(result.text("name"))) {
                continue;
            }
            answered = true;
            if (result.text("code").equals("lease_lost")) {
                keeper.endedByCluster(result.text("reason"), null);
            } else if (result.has("code")) {
                refused = true;
                keeper.renewalFailed(new FencepostException("renew: " + result.text("code")));
            } else if (keeper.grant().isFromOtherCluster(reply.clusterId())) {
                keeper.endedByCluster("ended", new FencepostException("the cluster was replaced by a new one"));
            } else {
                keeper.extend(result.number("expires_in_ms"), reply.sent());
            }
        }
        return answered && !refused;
    }

    private void fail(List<Keeper> asked, FencepostException error) {
        Refusal refusal = error instanceof Refusal r ? r : null;
        for (Keeper keeper : asked) {
            if (refusal != null && refusal.is("lease_lost") && refusal.problem().number("token") == keeper.grant().token()) {
                keeper.endedByCluster(refusal.problem().text("reason"), null);
            } else {
                keeper.renewalFailed(error);
            }
        }
        if (refusal == null || asked.size() < 2) {
            return;
        }
        if (refusal.is("forbidden")) {
            separateDenied();
        } else if (BATCH_REFUSALS.contains(refusal.status())) {
            renewer.limit(refusal.status() == 413 ? asked.size() / 2 : 1);
        }
    }

    /** Asks which names the caller may still renew. */
    private void separateDenied() {
        Request request = Request.of("GET", "/v1/whoami").purpose(Purpose.RENEWAL);
        try {
            List<String> prefixes = oneAttempt(cluster.read("whoami", request, "principal")).run().document().texts("acquire");
            for (Keeper keeper : keepers.values()) {
                renewer.regroup(keeper, prefixes.stream().noneMatch(keeper.grant().name()::startsWith));
            }
        } catch (FencepostException e) {
            // The next refusal asks again.
        }
    }
}
