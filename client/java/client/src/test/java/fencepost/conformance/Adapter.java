package fencepost.conformance;

import fencepost.client.CallInterruptedException;
import fencepost.client.Event;
import fencepost.client.Fencepost;
import fencepost.client.FencepostException;
import fencepost.client.Hooks;
import fencepost.client.KeyInfo;
import fencepost.client.Lease;
import fencepost.client.LeaseInfo;
import fencepost.client.LeaseLostException;
import fencepost.client.LeaseRequest;
import fencepost.client.Mirror;
import fencepost.client.MirrorRequest;
import fencepost.client.MirrorView;
import fencepost.client.OnceRequest;
import fencepost.client.Operation;
import fencepost.client.OutcomeUnknownException;
import fencepost.client.RefusedException;
import fencepost.client.UnavailableException;
import fencepost.client.Watch;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** The adapter for scripts/tests/conformance. docs/reference/clients.md describes its protocol. */
public final class Adapter {
    private static final List<String> ABILITIES =
            List.of("hooks", "nested", "busy", "slots", "lease", "list", "several", "lead", "mirror");
    private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

    /** A request, with the thread that serves it. */
    private static final class Served {
        /** Whether the work is to fail. */
        private final CompletableFuture<Boolean> finish = new CompletableFuture<>();
        private Thread thread;
        private volatile Lease lease;
        private volatile boolean cancelled;
    }

    private final Map<Long, Served> requests = new ConcurrentHashMap<>();
    private volatile Fencepost client;

    private Adapter() { }

    public static void main(String[] args) throws IOException {
        Adapter adapter = new Adapter();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            adapter.start(Document.parse(line));
        }
    }

    private void start(Document request) {
        Served served = new Served();
        Runnable task = () -> send(request.number("id"), result(request, served));
        // Nested code on the work's own thread would share its lease. A task of that work waits for the lease.
        boolean nested = request.text("op").equals("hold") && request.has("call");
        served.thread = new Thread(nested ? leaseOf(request).wrap(task) : task);
        served.thread.setDaemon(true);
        requests.put(request.number("id"), served);
        served.thread.start();
    }

    private static void send(long id, Map<String, Object> line) {
        line.put("id", id);
        OUT.print(Json.write(line) + "\n");
    }

    private Map<String, Object> result(Document request, Served served) {
        try {
            Map<String, Object> result = serve(request, served);
            result.put("outcome", "ok");
            return result;
        } catch (Exception e) {
            String code = e instanceof RefusedException refused ? refused.code().orElse(null) : null;
            return Json.object("outcome", outcomeOf(e, served), "code", code, "message", e.toString());
        }
    }

    private static String outcomeOf(Exception e, Served served) {
        if (served.cancelled && (e instanceof InterruptedException || e instanceof CallInterruptedException)) {
            return "cancelled";
        } else if (e instanceof RefusedException) {
            return "refused";
        } else if (e instanceof UnavailableException) {
            return "unavailable";
        } else if (e instanceof OutcomeUnknownException) {
            return "unknown";
        }
        return e instanceof LeaseLostException ? "lost" : "failed";
    }

    private Map<String, Object> serve(Document r, Served served) throws Exception {
        switch (r.text("op")) {
            case "connect" -> {
                client = connect(r);
                return Json.object("abilities", ABILITIES);
            }
            case "hold" -> leaseRequest(r).run(lease -> work(r, served, lease));
            case "lead" -> leaseRequest(r).lead(lease -> {
                work(r, served, lease);
                return null;
            });
            case "once" -> {
                return Json.object("ran", onceRequest(r).run(lease -> work(r, served, lease)).ran());
            }
            case "finish" -> requests.get(r.number("call")).finish.complete(r.flag("fail"));
            case "cancel" -> {
                Served other = requests.get(r.number("call"));
                other.cancelled = true;
                other.thread.interrupt();
            }
            case "check" -> {
                block(r);
                leaseOf(r).check();
            }
            case "busy" -> block(r);
            case "watch" -> watch(r);
            case "mirror" -> mirror(r);
            case "get", "lease", "list" -> {
                return read(r);
            }
            default -> {
                return write(r, leaseOf(r));
            }
        }
        return Json.object();
    }

    private Lease leaseOf(Document r) {
        return requests.get(r.number("call")).lease;
    }

    private static Fencepost connect(Document r) {
        Fencepost.Builder builder = Fencepost.builder().endpoints(r.text("endpoints"));
        if (r.has("patience_ms")) {
            builder.patience(Duration.ofMillis(r.number("patience_ms")));
        }
        if (r.has("auth_token")) {
            builder.authToken(r.text("auth_token"));
        }
        if (r.has("auth_token_file")) {
            builder.authTokenFile(Path.of(r.text("auth_token_file")));
        }
        if (r.has("tls_ca")) {
            builder.tlsCa(Path.of(r.text("tls_ca")));
        }
        if (r.has("tls_cert")) {
            builder.tlsCertificate(Path.of(r.text("tls_cert")), Path.of(r.text("tls_key")));
        }
        if (r.has("hooks")) {
            builder.hooks(new ReportingHooks(r.text("hooks")));
        }
        return builder.build();
    }

    private LeaseRequest leaseRequest(Document r) {
        LeaseRequest request = client.lease(r.text("name")).ttl(Duration.ofMillis(r.number("ttl_ms"))).holder(r.text("holder"))
                .slots((int) Math.max(1, r.number("slots"))).take((int) Math.max(1, r.number("take"))).metadata(r.textMap("metadata"));
        return r.number("wait_ms") < 0 ? request.waitForever() : request.waitUpTo(Duration.ofMillis(r.number("wait_ms")));
    }

    private OnceRequest onceRequest(Document r) {
        LeaseRequest lease = leaseRequest(r);
        OnceRequest once = r.has("per_ms") ? lease.oncePer(Duration.ofMillis(r.number("per_ms"))) : lease.onceFor(r.text("for"));
        return r.flag("at_most_once") ? once.atMostOnce() : once;
    }

    /** A loss ends the work by the client's interrupt. */
    private static void work(Document r, Served served, Lease lease) throws Exception {
        served.lease = lease;
        send(r.number("id"), Json.object("event", "held", "token", lease.token()));
        if (served.finish.get()) {
            throw new IOException("the work failed");
        }
    }

    private static void block(Document r) throws InterruptedException {
        if (r.has("block_until")) {
            send(r.number("id"), Json.object("event", "blocked"));
            while (!Files.exists(Path.of(r.text("block_until")))) {
                Thread.sleep(Math.max(10, r.number("block_ms")));
            }
        }
    }

    private void watch(Document r) {
        try (Watch watch = client.watch(r.text("prefix")).from(r.number("from")).open()) {
            for (Event event : watch) {
                String name = event.key().isEmpty() ? event.name() : event.key();
                send(r.number("id"), Json.object("event", "seen", "index", event.index(), "kind", event.kind(), "name", name));
            }
        }
    }

    private void mirror(Document r) throws InterruptedException {
        MirrorRequest request = client.mirror(r.text("prefix"));
        if (r.has("kind")) {
            request = request.kind(MirrorRequest.Kind.valueOf(r.text("kind").toUpperCase(Locale.ROOT)));
        }
        try (Mirror mirror = request.open()) {
            for (MirrorView view : mirror) {
                Thread.sleep(r.number("pause_ms"));
                send(r.number("id"), viewEvent(view));
            }
        }
    }

    private static Map<String, Object> viewEvent(MirrorView view) {
        Map<String, Object> keys = new HashMap<>();
        view.keys().forEach((name, key) -> keys.put(name, Json.object("value_base64", Base64.getEncoder().encodeToString(key.value()),
                "content_type", key.contentType(), "version", key.version())));
        Map<String, Object> leases = new HashMap<>();
        view.leases().forEach((name, holders) -> leases.put(name,
                holders.stream().map(h -> Json.object("holder", h.holder(), "token", h.token(), "metadata", h.metadata())).toList()));
        return Json.object("event", "view", "index", view.index(), "current", view.current(), "keys", keys, "leases", leases);
    }

    private Map<String, Object> read(Document r) {
        return switch (r.text("op")) {
            case "get" -> client.get(r.text("key"))
                    .map(e -> Json.object("found", true, "version", e.version(),
                            "value_base64", Base64.getEncoder().encodeToString(e.value())))
                    .orElse(Json.object("found", false));
            case "list" -> Json.object("keys", client.list(r.text("prefix")).stream().map(KeyInfo::key).toList());
            default -> Json.object("holders", client.getLease(r.text("name")).map(LeaseInfo::holders).orElse(List.of()).stream()
                    .map(h -> Json.object("holder", h.holder(), "token", h.token(), "metadata", h.metadata())).toList());
        };
    }

    private Map<String, Object> write(Document r, Lease lease) {
        String key = r.text("key");
        boolean conditional = r.has("if_version");
        long version = r.number("if_version");
        return switch (r.text("op")) {
            case "put" -> Json.object("version", r.has("text")
                    ? conditional ? lease.put(key, r.text("text"), version) : lease.put(key, r.text("text"))
                    : conditional ? lease.put(key, bytes(r), version) : lease.put(key, bytes(r)));
            case "delete" -> Json.object("deleted", conditional ? lease.delete(key, version) : lease.delete(key));
            case "txn" -> Json.object("version", r.has("also")
                    ? client.txn(r.objects("ops").stream().map(op -> operation(op).under(op.has("call") ? leaseOf(op) : lease)).toList())
                    : lease.txn(r.objects("ops").stream().map(Adapter::operation).toList()));
            default -> throw new IllegalArgumentException("unknown op " + r.text("op"));
        };
    }

    private static Operation operation(Document op) {
        Operation operation = switch (op.text("op")) {
            case "put" -> Operation.put(op.text("key"), bytes(op));
            case "delete" -> Operation.delete(op.text("key"));
            default -> Operation.check(op.text("key"), op.number("if_version"));
        };
        return op.has("if_version") ? operation.ifVersion(op.number("if_version")) : operation;
    }

    private static byte[] bytes(Document r) {
        return Base64.getDecoder().decode(r.text("value_base64"));
    }

    private record ReportingHooks(String mode) implements Hooks {
        @Override
        public void waiting(String name) {
            report(Json.object("kind", "waiting", "name", name));
        }

        @Override
        public void acquired(Lease lease, Duration waited) {
            report(Json.object("kind", "acquired", "name", lease.name(), "token", lease.token(), "waited_ms", waited.toMillis()));
        }

        @Override
        public void renewalFailed(Lease lease, FencepostException cause) {
            report(Json.object("kind", "renewal_failed", "name", lease.name(), "token", lease.token(), "message", cause.getMessage()));
        }

        @Override
        public void lost(Lease lease, LeaseLostException loss) {
            report(Json.object("kind", "lost", "name", lease.name(), "token", lease.token(), "message", loss.getMessage()));
        }

        @Override
        public void released(Lease lease) {
            report(Json.object("kind", "released", "name", lease.name(), "token", lease.token()));
        }

        private void report(Map<String, Object> line) {
            line.put("event", "hook");
            send(0, line);
            if (mode.equals("throw")) {
                throw new IllegalStateException("the hook has failed");
            }
            if (mode.equals("block")) {
                new CompletableFuture<Void>().join();
            }
        }
    }
}
