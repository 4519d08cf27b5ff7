package fencepost.client.internal.lease;

import fencepost.client.LeaseLostException;
import fencepost.client.Operation;
import fencepost.client.internal.cluster.Call;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Refusal;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Sends writes to the key-value store under one or more leases. Each request carries the leases' fencing tokens and the
 * guard mode "held", with which the cluster accepts it only while those leases are live (rule C11 in
 * docs/reference/clients.md).
 *
 * <p>Every {@link Operation} is a {@link TxnOperation}. Its version, media type, value and lease are null unless the
 * program has set them.
 */
public final class Writes {
    private Writes() { }

    static long put(HeldLease lease, Operation put) {
        return send(keyCall(lease, "PUT", (TxnOperation) put), List.of(lease)).number("version");
    }

    /**
     * Writes the success of a job that runs once to the job's record. It retries for patienceMs, and awaitRoute makes
     * it retry even after a proxy's 404, which an ingress sends while it is being reconfigured.
     */
    static void recordSuccess(HeldLease lease, Operation put, long patienceMs) {
        send(keyCall(lease, "PUT", (TxnOperation) put).patience(patienceMs).awaitRoute(true), List.of(lease));
    }

    static boolean delete(HeldLease lease, Operation delete) {
        return send(keyCall(lease, "DELETE", (TxnOperation) delete), List.of(lease)).flag("deleted");
    }

    /** Creates the call for a put or a delete of a single key. */
    private static Call keyCall(HeldLease lease, String method, TxnOperation write) {
        Request request = Request.of(method, "/v1/kv/" + Names.path(write.key()))
                .header("Fencing-Token", Long.toString(lease.token()))
                .header("Fencing-Guard", "held")
                .header("Fencing-Lease", lease.name());
        // The write is conditional. Version 0 means that the key must have no value.
        if (write.version() != null) {
            request = write.version() == 0
                    ? request.header("If-None-Match", "*")
                    : request.header("If-Match", "\"" + write.version() + "\"");
        }
        if (write.mediaType() != null) {
            request = request.header("Content-Type", write.mediaType());
        }
        if (write.value() != null) {
            request = request.body(write.value());
        }
        // The arguments are a description for errors, the request, a new idempotency key, and a field by which a node's
        // answer is told apart from a proxy's 200.
        return lease.cluster().change(write.toString(), request, Cluster.newKey(), "watermark");
    }

    /** Runs a transaction in which all operations are under this one lease. */
    static long txn(HeldLease lease, List<Operation> operations) {
        List<Map<String, Object>> ops = new ArrayList<>();
        for (Operation operation : operations) {
            TxnOperation step = (TxnOperation) operation;
            if (step.lease() != null && step.lease() != lease) {
                throw new IllegalArgumentException("Lease.txn writes under one lease; for several, use Fencepost.txn");
            }
            ops.add(step.document());
        }
        Map<String, Object> document = Json.object("lease", lease.name(), "token", lease.token(), "guard", "held", "ops", ops);
        return transaction(lease.cluster(), document, List.of(lease));
    }

    /** Runs a transaction in which each operation names its lease. */
    public static long txn(Cluster cluster, List<Operation> operations) {
        Map<String, HeldLease> leases = new LinkedHashMap<>();
        List<Map<String, Object>> ops = new ArrayList<>();
        for (Operation operation : operations) {
            TxnOperation step = (TxnOperation) operation;
            Map<String, Object> op = step.document();
            if (step.lease() instanceof HeldLease lease) {
                if (leases.computeIfAbsent(lease.name(), name -> lease) != lease) {
                    throw new IllegalArgumentException("a transaction takes one token for each lease, and got two for " + lease.name());
                }
                op.put("lease", lease.name());
            } else if (!step.op().equals("check")) {
                throw new IllegalArgumentException("the operation \"" + step + "\" needs a lease: call under(lease)");
            }
            ops.add(op);
        }
        if (leases.isEmpty()) {
            throw new IllegalArgumentException("at least one operation of a transaction needs a lease: call under(lease)");
        }
        Map<String, Object> tokens = new LinkedHashMap<>();
        leases.forEach((name, lease) -> tokens.put(name, lease.token()));
        return transaction(cluster, Json.object("tokens", tokens, "guard", "held", "ops", ops), List.copyOf(leases.values()));
    }

    private static long transaction(Cluster cluster, Map<String, Object> document, List<HeldLease> leases) {
        Request request = Request.post("/v1/txn", document);
        Call call = cluster.change("transaction", request, Cluster.newKey(), Writes::isTransaction);
        return send(call, leases).number("version");
    }

    /** Returns whether the body looks like a node's answer to a transaction, and not like other JSON from a proxy. */
    private static boolean isTransaction(Document answer) {
        boolean complete = answer.number("version") > 0 && !answer.list("results").isEmpty();
        // The body must have results. It must also be complete, or at least look like ours: isOurs accepts a body that
        // has no fields but these two, or has a field that is distinctive of our API.
        return answer.has("results") && (complete || answer.isOurs("version", "results"));
    }

    /**
     * Runs the call, and stops it as soon as one of the leases has ended. If the cluster refuses a lease's token as
     * stale, this marks that lease as lost, and throws a LeaseLostException.
     */
    private static Document send(Call call, List<HeldLease> leases) {
        try {
            return call.stopWhen(() -> firstEnded(leases)).run().document();
        } catch (Refusal refusal) {
            // problem() is the JSON body of the node's error answer.
            String reason = refusal.problem().text("reason");
            // below_watermark does not mean that the lease is lost: on an open key, another lease may have raised the
            // watermark.
            if (!refusal.is("stale_token") || reason.equals("below_watermark")) {
                throw refusal;
            }
            // With several leases, the answer names the stale token. That lease's keeper, which tracks its state,
            // records the loss, and ended() returns the exception for it.
            for (HeldLease lease : leases) {
                if (leases.size() == 1 || lease.token() == refusal.problem().number("token")) {
                    lease.keeper().endedByCluster(reason, refusal);
                    throw lease.keeper().ended();
                }
            }
            throw refusal;
        }
    }

    /** Returns the exception of the first lease that has ended, or null if all are held. */
    private static LeaseLostException firstEnded(List<HeldLease> leases) {
        for (HeldLease lease : leases) {
            if (!lease.isHeld()) {
                return lease.keeper().ended();
            }
        }
        return null;
    }
}
