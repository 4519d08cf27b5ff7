package runner;

import com.fasterxml.jackson.databind.JsonNode;
import fencepost.client.Fencepost;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.LeaseRequest;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.GuardSetupException;
import fencepost.jdbc.Refusal;
import fencepost.jdbc.StaleTokenException;
import java.io.IOException;
import java.io.InputStream;
import java.net.Proxy;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the steps of one job. */
final class Job {
    private static final List<Map.Entry<String, Class<?>>> KINDS = List.of(
            Map.entry("stale", StaleTokenException.class),
            Map.entry("setup", GuardSetupException.class),
            Map.entry("lost", LeaseLostException.class),
            Map.entry("planned", PlannedException.class),
            Map.entry("doomed", UnexpectedRollbackException.class));

    private final Fencepost client;
    private final FencedDataSource dataSource;
    private final Orm orm;
    private final Map<String, Map<String, String>> errors = new ConcurrentHashMap<>();
    private final Map<String, String> values = new ConcurrentHashMap<>();
    private final Map<String, CompletableFuture<Void>> tasks = new ConcurrentHashMap<>();

    Job(Fencepost client, FencedDataSource dataSource, Orm orm) {
        this.client = client;
        this.dataSource = dataSource;
        this.orm = orm;
    }

    Map<String, Object> carryOut(JsonNode job) {
        attempt("uncaught", job);
        tasks.values().forEach(CompletableFuture::join);
        return Map.of("errors", errors, "values", values);
    }

    private void runSteps(JsonNode parent) {
        for (JsonNode step : parent.path("steps")) {
            unchecked(() -> {
                run(step);
                return null;
            });
        }
    }

    private void run(JsonNode step) throws Exception {
        String name = step.path("name").asText();
        switch (step.path("op").asText()) {
            case "lease" -> lease(step);
            case "fenced" -> fenced(step);
            case "unfenced" -> FencedDataSource.unfenced(() -> {
                runSteps(step);
                return null;
            });
            case "transaction" -> transaction(step, step.path("requires_new").asBoolean()
                    ? TransactionDefinition.PROPAGATION_REQUIRES_NEW : TransactionDefinition.PROPAGATION_REQUIRED);
            case "savepoint" -> transaction(step, TransactionDefinition.PROPAGATION_NESTED);
            case "write" -> orm.write(step.path("label").asText(), Lease.current().map(Lease::token).orElse(0L));
            case "read" -> orm.read();
            case "sql" -> sql(name, step.path("text").asText());
            case "check" -> Lease.current().orElseThrow().check();
            case "fail" -> throw new PlannedException();
            case "try" -> attempt(name, step);
            case "repeat" -> {
                for (int i = 0; i < step.path("times").asInt(); i++) {
                    runSteps(step);
                }
            }
            case "spawn" -> spawn(name, step);
            case "join" -> tasks.get(name).join();
            case "call" -> call(step.path("url").asText());
            default -> throw new AssertionError("unknown step " + step);
        }
    }

    private void lease(JsonNode step) {
        LeaseRequest request = client.lease(step.path("name").asText())
                .ttl(Duration.ofSeconds(step.path("ttl").asInt()))
                .waitUpTo(Duration.ofMinutes(10));
        if (step.has("slots")) {
            request = request.slots(step.path("slots").asInt());
        }
        request.run(lease -> runSteps(step));
    }

    private void fenced(JsonNode step) throws Exception {
        List<String> resources = new ArrayList<>();
        step.path("resources").forEach(resource -> resources.add(resource.asText()));
        try (Fence fence = dataSource.fence(Lease.current().orElseThrow(), resources.toArray(String[]::new))) {
            runSteps(step);
        }
    }

    private void transaction(JsonNode step, int propagation) {
        TransactionTemplate template = new TransactionTemplate(orm.transactions());
        template.setPropagationBehavior(propagation);
        template.setReadOnly(step.path("read_only").asBoolean());
        if (step.path("serializable").asBoolean()) {
            template.setIsolationLevel(TransactionDefinition.ISOLATION_SERIALIZABLE);
        }
        template.executeWithoutResult(status -> runSteps(step));
    }

    private void sql(String name, String text) {
        JdbcTemplate jdbc = new JdbcTemplate(dataSource);
        if (name.isEmpty()) {
            jdbc.execute(text);
        } else {
            values.put(name, jdbc.queryForObject(text, String.class));
        }
    }

    private void spawn(String name, JsonNode step) {
        Runnable task = () -> attempt(name, step);
        if (!step.path("unrelated").asBoolean() && Lease.current().isPresent()) {
            task = Lease.current().get().wrap(task);
        }
        tasks.put(name, CompletableFuture.runAsync(task, work -> new Thread(work).start()));
    }

    private static void call(String url) throws IOException {
        try (InputStream answer = URI.create(url).toURL().openConnection(Proxy.NO_PROXY).getInputStream()) {
            answer.readAllBytes();
        }
    }

    private void attempt(String name, JsonNode parent) {
        try {
            runSteps(parent);
        } catch (RuntimeException e) {
            List<Throwable> causes = Stream.<Throwable>iterate(e, Objects::nonNull, Throwable::getCause).toList();
            String kind = KINDS.stream().filter(entry -> causes.stream().anyMatch(entry.getValue()::isInstance))
                    .map(Map.Entry::getKey).findFirst().orElse("other");
            errors.put(name, Map.of(
                    "kind", kind,
                    "refusal", Refusal.of(e).map(Refusal::sqlState).orElse(""),
                    "message", causes.stream().map(Throwable::toString).collect(Collectors.joining("; "))));
        }
    }

    private static void unchecked(Callable<?> work) {
        try {
            work.call();
        } catch (RuntimeException e) {
            throw e;
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }

    private static final class PlannedException extends RuntimeException {
        private static final long serialVersionUID = 1L;
    }
}
