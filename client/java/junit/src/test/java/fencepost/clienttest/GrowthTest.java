package fencepost.clienttest;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import fencepost.client.Fencepost;
import fencepost.client.Hooks;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.LeaseRequest;
import fencepost.client.Watch;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** Nothing stays of a lease that has ended, while its client and its thread live on. The JDBC module tests the same for a fence. */
class GrowthTest extends NodeTest {
    private static final int ROUNDS = 200;
    /** The last few objects may stay, as in a thread's stack. */
    private static final int MAX_KEPT = 10;

    /** Names, hooks, leases and watches that the program has let go of. */
    private final Queue<WeakReference<Object>> dropped = new ConcurrentLinkedQueue<>();

    private <T> T track(T object) {
        dropped.add(new WeakReference<>(object));
        return object;
    }

    private LeaseRequest request(String leaseName) {
        return lease(leaseName).hooks(track(new Hooks() { }));
    }

    private void assertNothingStays() {
        assertTrue(dropped.size() >= ROUNDS);
        Await.until("nearly all that was dropped is collected", () -> {
            System.gc();
            return dropped.stream().filter(reference -> !reference.refersTo(null)).count() <= MAX_KEPT;
        });
    }

    /** Gives each round a new name. */
    private void repeat(Consumer<String> use) {
        for (int round = 0; round < ROUNDS; round++) {
            use.accept(track(name + "/" + round));
        }
        assertNothingStays();
    }

    @Test
    void aWrite() {
        repeat(job -> request(job).run(lease -> track(lease).put(job, "value")));
    }

    @Test
    void overlappingLeases() {
        Lease last = request(name).acquire();
        Lease.Binding lastBinding = last.bind();
        for (int round = 0; round < ROUNDS; round++) {
            Lease next = track(request(track(name + "/" + round)).acquire());
            Lease.Binding nextBinding = next.bind();
            lastBinding.close();
            last.close();
            last = next;
            lastBinding = nextBinding;
        }
        assertNothingStays();
        lastBinding.close();
        last.close();
    }

    @Test
    void aRunThatStartsTheNext() throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(2);
        try {
            CompletableFuture<Void> checked = new CompletableFuture<>();
            start(pool, ROUNDS, checked);
            checked.get(2 * Await.LIMIT.toSeconds(), TimeUnit.SECONDS);
        } finally {
            pool.shutdownNow();
        }
    }

    /** The last run does the check, since a chain of runs would end with it. */
    private void start(ExecutorService pool, int left, CompletableFuture<Void> checked) {
        CompletableFuture.runAsync(() -> request(name).waitForever().run(lease -> {
            track(lease);
            if (left > 0) {
                start(pool, left - 1, checked);
            } else {
                assertNothingStays();
                checked.complete(null);
            }
        }), pool).exceptionally(error -> {
            checked.completeExceptionally(error);
            return null;
        });
    }

    @Test
    void once() {
        repeat(job -> assertTrue(request(job).onceFor("run").run(this::track).ran()));
    }

    @Test
    void aLeader() {
        repeat(job -> request(job).lead(this::track));
    }

    @Test
    void aWatch() {
        lease().run(lease -> lease.put(name, "value"));
        repeat(unused -> {
            try (Watch watch = track(client().watch(track(new String(name))).from(1).open())) {
                track(watch.poll(Await.LIMIT).orElseThrow());
            }
        });
    }

    @Test
    void aFailedTry() {
        lease().run(held -> repeat(unused -> assertTrue(request(track(new String(name))).tryAcquire().isEmpty())));
    }

    @Test
    void aLoss() {
        repeat(job -> assertThrows(LeaseLostException.class, () -> request(job).run(lease -> {
            throw track(lease).reportStale(track(new IOException("stale")));
        })));
    }

    @Test
    void aClosedClient() {
        repeat(job -> {
            try (Fencepost own = track(Fencepost.builder().endpoints(NODE.endpoint()).build())) {
                own.lease(job).ttl(LONG_TTL).waitUpTo(Duration.ofMinutes(1)).run(this::track);
            }
        });
    }
}
