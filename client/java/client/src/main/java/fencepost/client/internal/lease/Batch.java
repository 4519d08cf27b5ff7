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

/**
 * A set of leases that are renewed together, in one request, whenever one of them is due. Each lease is represented by
 * its {@link Keeper}, whose {@code grant} has the lease's name, token and TTL, and whose {@code term} says when its
 * next renewal is due and when it would be lost. The {@link Renewer} assigns leases to batches, calls {@link #step}
 * from its timer, and drops a batch when it is empty.
 *
 * <p>A batch runs one renewal at a time, on a worker thread. If that fails, a later step starts the retry. The batch's
 * {@link Hedge} sends the attempts, and keeps those that have timed out open. So a retry may get the answer to an
 * earlier attempt.
 */
final class Batch {
    /** The limit on a batch's request body. It is a little below the 1 MiB that a node accepts. */
    private static final int MAX_BYTES = 1_000_000;
    /** How many attempts the hedge keeps open. */
    private static final int MAX_OPEN_RENEWALS = 16;
    /** The longest backoff after a failed renewal. */
    private static final long MAX_PAUSE_MS = 500;
    /**
     * With at least this TTL, a first attempt allows the leader to delay it briefly, to commit it together with other
     * renewals.
     */
    private static final long MIN_TTL_TO_WAIT_MS = 1500;
    /** The statuses with which a proxy refuses a batch request, if it restricts paths or body sizes. */
    private static final Set<Integer> BATCH_REFUSALS = Set.of(400, 403, 404, 405, 413);

    private final Cluster cluster;
    private final Renewer renewer;
    /**
     * What the batch's leases have in common: a similar TTL, a limit on the batch's size ({@code maxLeases}), and
     * whether the client has lost the permission to renew them ({@code denied}).
     */
    private final Renewer.Group group;
    private final Hedge hedge = new Hedge(MAX_OPEN_RENEWALS);
    /** The leases, by their fencing tokens. This map and the next two fields change only under the renewer's lock. */
    private final Map<Long, Keeper> keepers = new ConcurrentHashMap<>();
    /** An upper bound for the size of the batch's request. */
    private int bytes;
    private volatile long shortestTtlMs = Time.FOREVER;
    /** Set while a renewal is running. Only that renewal writes the fields below. */
    private final AtomicBoolean renewing = new AtomicBoolean();
    /** The number of consecutive failed renewals. The first of them began at the time {@code firstAttemptAt}. */
    private int failures;
    private long firstAttemptAt;
    /** The end of the backoff after a failed renewal, or 0. */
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

    /**
     * Returns whether the batch has room for the lease, and has no lease with the same token. Two leases can have the
     * same token after a restore, or if the cluster was set up again from scratch.
     */
    boolean fits(Keeper keeper) {
        return keepers.size() < group.maxLeases() && bytes + bytesOf(keeper) <= MAX_BYTES && !keepers.containsKey(keeper.grant().token());
    }

    /**
     * Returns an upper bound for the lease's share of a request. No character of a name takes more than three bytes in
     * JSON, and 80 bytes cover the token, the TTL and the field names.
     */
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

    /** Returns the longest interval between steps. Steps are frequent so that they soon notice if the machine has slept. */
    long stepMs() {
        return shortestTtlMs / 20;
    }

    /**
     * Marks the leases whose deadline has passed as lost, and starts a renewal if one is due. It returns the number of
     * milliseconds until the next step is needed.
     */
    long step() {
        boolean busy = renewing.get();
        // leftMs becomes the time until the first deadline, but at most stepMs(). dueInMs becomes the time until the
        // first lease needs a renewal.
        long leftMs = stepMs();
        long dueInMs = Time.FOREVER;
        for (Keeper keeper : keepers.values()) {
            // held() also marks the lease as lost if its deadline has passed.
            if (keeper.held()) {
                leftMs = Math.min(leftMs, keeper.term().leftMs());
                dueInMs = Math.min(dueInMs, keeper.term().dueInMs());
            }
        }
        if (busy) {
            return leftMs;
        }
        // No lease needs a renewal, so attempts that are still open are of no use.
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

    /** Tries once to renew all leases of the batch, and applies the result. It runs on a worker thread. */
    private void renew() {
        List<Keeper> asked = List.copyOf(keepers.values());
        boolean succeeded = false;
        if (failures == 0) {
            firstAttemptAt = Time.now();
        }
        try {
            Request request = renewalOf(asked);
            // Allow the leader to delay the request only if it is a first attempt, the TTL is long enough, and batches
            // have their full size, which they don't after a proxy has refused one.
            if (failures == 0 && shortestTtlMs >= MIN_TTL_TO_WAIT_MS && group.maxLeases() == Renewer.MAX_BATCH_LEASES) {
                request = request.header("Fencepost-Can-Wait", "true");
            }
            // cluster.read creates a call without an idempotency key, since a renewal may be applied any number of
            // times. awaitRoute(true) treats a proxy's 404 as temporary.
            Reply reply = oneAttempt(cluster.read("renew", request, Batch::isRenewal))
                    .awaitRoute(asked.size() == 1) // for several leases, a 404 may mean that the proxy blocks only /v1/renew
                    .sender(hedge)
                    .run();
            succeeded = settle(reply);
        } catch (FencepostException e) {
            fail(asked, e);
        } finally {
            // While renewals are slow, the client polls the cluster's member list less often.
            cluster.members().noteRenewal(Time.now() - firstAttemptAt);
            failures = succeeded ? 0 : failures + 1;
            // After a failure, back off for at most a twelfth of the TTL, and at most MAX_PAUSE_MS.
            pausedUntil = succeeded ? 0 : Time.now() + Time.backoffMs(failures - 1, Math.min(shortestTtlMs / 12, MAX_PAUSE_MS));
            // The allowed batch size may have changed. If so, this moves the leases to other batches.
            keepers.values().forEach(keeper -> renewer.regroup(keeper, group.denied()));
            renewing.set(false);
            if (keepers.isEmpty()) {
                hedge.close();
            }
        }
    }

    /**
     * Configures a call to fail instead of retrying, so that each retry is a new call with the leases that the batch
     * has by then. (If the request could not be sent at all, the call still tries the other nodes.) The attempt's
     * timeout is at most a sixth of the TTL. Renewals begin after a third of the TTL, so even if two nodes hang, there
     * is time left to try another (rule C6 in docs/reference/clients.md).
     */
    private Call oneAttempt(Call call) {
        return call.patience(0)
                .maxAttempt(Math.min(shortestTtlMs / 6, Cluster.ATTEMPT_MS))
                .stopWhen(() -> keepers.isEmpty() ? new FencepostException("the batch has no leases any more") : null);
    }

    /**
     * Builds the renewal request. A single lease uses its own path, which also works through a proxy that refuses
     * batches.
     */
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

    /**
     * Recognizes the answer to a single renewal or to a batch. Either can arrive, since an earlier attempt may have had
     * the other form.
     */
    private static boolean isRenewal(Document answer) {
        return answer.has("expires_in_ms") || answer.objects("results").stream().anyMatch(result -> result.has("token"));
    }

    /**
     * Applies each result in the answer to its lease. The answer may be to an earlier attempt, so results for leases
     * that are no longer in the batch are skipped. It returns false, so that the retry backs off, if no result applied,
     * or if a lease got an error other than lease_lost.
     */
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
                // endedByCluster marks the lease as lost, with a reason and an optional cause.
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

    /**
     * Handles a renewal that has failed as a whole, and reports the error to each lease. If a request for several
     * leases was refused, it also splits the batch: by permission, or into smaller batches for a proxy.
     */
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
        // forbidden: the client may no longer renew one of the leases.
        if (refusal.is("forbidden")) {
            separateDenied();
        } else if (BATCH_REFUSALS.contains(refusal.status())) {
            // If the body was too large (413), halve the batches. Otherwise, renew each lease by itself for a while.
            renewer.limit(refusal.status() == 413 ? asked.size() / 2 : 1);
        }
    }

    /**
     * Asks which name prefixes the client may still acquire and renew, and moves leases that it may not renew into
     * separate batches. One such lease makes a node refuse its whole batch.
     */
    private void separateDenied() {
        Request request = Request.of("GET", "/v1/whoami").purpose(Purpose.RENEWAL);
        try {
            // "principal" is the field by which the answer is recognized. The field "acquire" lists the allowed
            // prefixes.
            List<String> prefixes = oneAttempt(cluster.read("whoami", request, "principal")).run().document().texts("acquire");
            for (Keeper keeper : keepers.values()) {
                // The lease is denied if its name has none of the prefixes.
                renewer.regroup(keeper, prefixes.stream().noneMatch(keeper.grant().name()::startsWith));
            }
        } catch (FencepostException e) {
            // If the next renewal is refused too, this method runs again.
        }
    }
}
