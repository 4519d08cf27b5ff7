package fencepost.clienttest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import fencepost.client.Lease;
import fencepost.client.LeaseHeldException;
import fencepost.client.LeaseInfo;
import fencepost.client.LeaseLostException;
import fencepost.client.OnceRequest;
import fencepost.client.OnceResult;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** Which thread has a lease, and for how long. */
class ScopeTest extends NodeTest {
    @Test
    void nestedWorkSharesTheLease() {
        lease().run(outer -> {
            assertSame(outer, lease().call(inner -> inner));
            assertTrue(isHeld(name));
            lease(name + "/other").run(other -> assertEquals(List.of(outer, other), Lease.allCurrent()));
            assertEquals(Optional.of(outer), Lease.current());
        });
        assertEquals(Optional.empty(), Lease.current());
        awaitFree();
    }

    @ParameterizedTest
    @EnumSource
    void onlyAWrappedTaskSeesTheLease(ThreadKind kind) throws Exception {
        lease().run(lease -> {
            Runnable wrapped = lease.wrap(() -> {
                assertEquals(Optional.of(lease), Lease.current());
                assertFalse(lease().tryRun(shared -> fail("the task runs beside the holder, so it must not share the lease")));
            });
            kind.run(() -> {
                assertEquals(Optional.empty(), Lease.current());
                wrapped.run();
                assertEquals(Optional.empty(), Lease.current());
            });
        });
    }

    @Test
    void anotherThreadCanUnbindAndClose() throws Exception {
        Lease lease = lease().acquire();
        Lease.Binding binding = lease.bind();
        assertEquals(Optional.of(lease), Lease.current());

        ThreadKind.PLATFORM.run(() -> {
            binding.close();
            lease.close();
        });

        assertEquals(Optional.empty(), Lease.current());
        awaitFree();
        assertThrows(LeaseLostException.class, lease::check);
    }

    @Test
    void tryRunKeepsItsOwnRefusalApartFromOneInTheTask() {
        String taken = name + "/taken";
        try (Lease holder = lease(taken).acquire()) {
            assertEquals(Optional.empty(), lease(taken).tryAcquire());
            assertFalse(lease(taken).tryRun(lease -> fail("it is held")));
            LeaseHeldException held = assertThrows(LeaseHeldException.class, () -> lease().tryRun(lease -> lease(taken).acquire()));
            assertEquals(holder.name(), held.leaseName());
        }
    }

    @Test
    void aLeaseThatIsNotRenewedStaysForItsInitialTtl() {
        Lease lease = lease().initialTtl(LONG_TTL).ttl(Duration.ofSeconds(1)).acquire();

        lease.stopRenewing();

        assertFalse(lease.isHeld());
        LeaseInfo.Holder holder = client().getLease(name).orElseThrow().holders().get(0);
        assertTrue(holder.expiresIn().compareTo(LONG_TTL.dividedBy(2)) > 0, holder.toString());
        lease.close();
        awaitFree();
    }

    @Test
    void theFormsForKotlinRunUnderTheLease() {
        assertEquals(true, lease().execute(lease -> isHeld(name)));
        awaitFree();
        assertTrue(lease().tryExecute(Lease::check));
        assertTrue(lease().onceFor("monday").execute(Lease::token).ran());
    }

    @Test
    void aJobThatRunsOnceSeesItsRunAndIsRepeatedOnlyAfterAFailure() {
        OnceRequest once = lease().onceFor("2026-01-01");
        assertThrows(IOException.class, () -> once.run(lease -> {
            throw new IOException("failed");
        }));

        OnceResult<String> first = once.call(lease -> lease.onceRun().orElseThrow().value().orElseThrow());
        OnceResult<Void> second = once.run(lease -> fail("it has run"));

        assertEquals("2026-01-01", first.value());
        assertEquals(new OnceResult<Void>(false, first.run(), null), second);
    }

    @ParameterizedTest
    @EnumSource
    void threadsTakeTurns(ThreadKind kind) throws Exception {
        int count = 100;
        AtomicInteger inside = new AtomicInteger();
        List<ThreadKind.Running> threads = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            threads.add(kind.start(() -> lease().waitForever().run(lease -> {
                assertEquals(1, inside.incrementAndGet());
                int before = client().get(name).map(entry -> Integer.parseInt(entry.text())).orElse(0);
                lease.put(name, Integer.toString(before + 1));
                inside.decrementAndGet();
            })));
        }
        for (ThreadKind.Running thread : threads) {
            thread.join();
        }
        assertEquals(Integer.toString(count), client().get(name).orElseThrow().text());
    }

    @Test
    void aThreadWhoseBindingsOverlapForgetsTheClosedOnes() {
        try (Lease lease = lease().acquire()) {
            WeakReference<Lease.Binding> first = new WeakReference<>(lease.bind());
            Lease.Binding second = lease.bind();
            try {
                first.get().close();
                System.gc();
                assertTrue(first.refersTo(null));
            } finally {
                second.close();
            }
        }
    }
}
