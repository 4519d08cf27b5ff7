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

/** Writes under leases. Each carries their tokens and the guard "held" (C11). */
public final class Writes {
    private Writes() { }

    static long put(HeldLease lease, Operation put) {
        return send(keyCall(lease, "PUT", (TxnOperation) put), List.of(lease)).number("version");
    }

    static void recordSuccess(HeldLease lease, Operation put, long patienceMs) {
        send(keyCall(lease, "PUT", (TxnOperation) put).patience(patienceMs).awaitRoute(true), List.of(lease));
    }

    static boolean delete(HeldLease lease, Operation delete) {
        return send(keyCall(lease, "DELETE", (TxnOperation) delete), List.of(lease)).flag("deleted");
    }

    private static Call keyCall(HeldLease lease, String method, TxnOperation write) {
        Request request = Request.of(method, "/v1/kv/" + Names.path(write.key()))
                .header("Fencing-Token", Long.toString(lease.token()))
                .header("Fencing-Guard", "held")
                .header("Fencing-Lease", lease.name());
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
        return lease.cluster().change(write.toString(), request, Cluster.newKey(), "watermark");
    }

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

    private static boolean isTransaction(Document answer) {
        boolean complete = answer.number("version") > 0 && !answer.list("results").isEmpty();
        return answer.has("results") && (complete || answer.isOurs("version", "results"));
    }

    private static Document send(Call call, List<HeldLease> leases) {
        try {
            return call.stopWhen(() -> firstEnded(leases)).run().document();
        } catch (Refusal refusal) {
            String reason = refusal.problem().text("reason");
            // A watermark can also be another lease's, on an open key.
            if (!refusal.is("stale_token") || reason.equals("below_watermark")) {
                throw refusal;
            }
            for (HeldLease lease : leases) {
                if (leases.size() == 1 || lease.token() == refusal.problem().number("token")) {
                    lease.keeper().endedByCluster(reason, refusal);
                    throw lease.keeper().ended();
                }
            }
            throw refusal;
        }
    }

    private static LeaseLostException firstEnded(List<HeldLease> leases) {
        for (HeldLease lease : leases) {
            if (!lease.isHeld()) {
                return lease.keeper().ended();
            }
        }
        return null;
    }
}
