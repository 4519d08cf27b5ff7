package features;

import static features.Databases.LONG;
import static features.Databases.insert;
import static java.time.Duration.ZERO;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.client.Fencepost;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.jdbc.FencedDataSource;
import fencepost.junit.FencepostExtension;
import fencepost.shedlock.FencepostLockProvider;
import fencepost.testsupport.NeedsPostgres;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Clock;
import java.time.Duration;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.jdbc.core.JdbcTemplate;

/** ShedLock's contract for a provider, without Spring's configuration. */
@NeedsPostgres
class LockProviderTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();

    private final String name = "job-" + UUID.randomUUID();
    private final FencedDataSource dataSource = new FencedDataSource(Databases.admin(URL).getDataSource());
    private final JdbcTemplate jdbc = new JdbcTemplate(dataSource);
    private final LockProvider provider = FencepostLockProvider.builder(FENCEPOST.client()).ttl(LONG).fence(dataSource).build();

    @BeforeEach
    void empty() {
        Databases.empty(URL);
    }

    @AfterEach
    void theThreadIsFreeAgain() {
        ClockProvider.setClock(Clock.systemUTC());
        assertThat(Lease.current()).isEmpty();
        jdbc.update(insert("unfenced"));
    }

    private LockConfiguration config(Duration atMost, Duration atLeast) {
        return new LockConfiguration(ClockProvider.now(), name, atMost, atLeast);
    }

    private boolean isFree() {
        return Databases.elsewhere(() -> {
            Optional<SimpleLock> lock = provider.lock(config(LONG, ZERO));
            lock.ifPresent(SimpleLock::unlock);
            return lock.isPresent();
        });
    }

    @Test
    void aLockExcludesUntilAnyThreadUnlocksIt() {
        SimpleLock lock = provider.lock(config(LONG, ZERO)).orElseThrow();
        assertThat(Lease.current().orElseThrow().name()).isEqualTo(name);
        assertThat(isFree()).isFalse();

        CompletableFuture.runAsync(lock::unlock).join();

        assertThat(isFree()).isTrue();
        assertThatThrownBy(lock::unlock).isInstanceOf(IllegalStateException.class);
    }

    @Test
    void afterLockAtMostForTheLockIsFreeAndTheJobRefused() {
        Runnable job = () -> {
            LockExtender.extendActiveLock(Duration.ofMillis(2), ZERO);
            Databases.await("the lock is free", this::isFree);
            assertThatThrownBy(() -> jdbc.update(insert("late"))).hasStackTraceContaining("LeaseLostException");
            LockExtender.extendActiveLock(LONG, ZERO);
        };
        assertThatThrownBy(() -> new DefaultLockingTaskExecutor(provider).executeWithLock(job, config(LONG, ZERO)))
                .isInstanceOf(LockExtender.LockCanNotBeExtendedException.class);

        SimpleLock brief = provider.lock(config(Duration.ofMillis(2), ZERO)).orElseThrow();
        Databases.await("the brief lock is free", this::isFree);
        brief.unlock();
        assertThat(Databases.labels(URL)).isEmpty();
    }

    private SimpleLock leaveToExpire() {
        SimpleLock lock = provider.lock(config(Duration.ofMillis(2), ZERO)).orElseThrow();
        Databases.await("the lock is free", this::isFree);
        return lock;
    }

    private LockConfiguration otherLock() {
        return new LockConfiguration(ClockProvider.now(), name + "-other", LONG, ZERO);
    }

    @Test
    void aThreadCanTakeItsExpiredLockAgain() {
        SimpleLock first = leaveToExpire();
        leaveToExpire();
        SimpleLock lock = provider.lock(config(LONG, ZERO)).orElseThrow();
        first.unlock();
        jdbc.update(insert("a"));
        Databases.replace(FENCEPOST, URL, name);
        assertThatThrownBy(() -> jdbc.update(insert("late"))).hasStackTraceContaining("StaleTokenException");
        lock.unlock();
        assertThat(Databases.labels(URL)).containsExactly("a");
    }

    @Test
    void anExpiredLockRefusesItsThreadOutsideANewLock() {
        SimpleLock expired = leaveToExpire();
        Runnable oldTask = Lease.current().orElseThrow().wrap(() -> jdbc.execute(insert("late")));
        SimpleLock other = provider.lock(otherLock()).orElseThrow();
        jdbc.update(insert("a"));
        assertThatThrownBy(oldTask::run).hasStackTraceContaining("LeaseLostException");
        other.unlock();
        assertThatThrownBy(() -> jdbc.update(insert("late"))).hasStackTraceContaining("LeaseLostException");
        expired.unlock();
        assertThat(Databases.labels(URL)).containsExactly("a");
    }

    @Test
    void aJobThatRunsForTooLongCannotGoOnUnderANestedLock() {
        Runnable job = () -> {
            Databases.await("the lock is free", this::isFree);
            provider.lock(otherLock());
        };
        assertThatThrownBy(() -> new DefaultLockingTaskExecutor(provider).executeWithLock(job, config(Duration.ofMillis(2), ZERO)))
                .isInstanceOf(LockException.class);
    }

    @Test
    void aJobThatRunsForTooLongCannotGoOnUnderAnotherLease() {
        Runnable job = () -> {
            Databases.await("the lock is free", this::isFree);
            try (Lease other = FENCEPOST.client().lease(name + "-other").ttl(LONG).acquire()) {
                assertThatThrownBy(() -> dataSource.fence(other).close()).isInstanceOf(LeaseLostException.class);
            }
        };
        new DefaultLockingTaskExecutor(provider).executeWithLock(job, config(Duration.ofMillis(2), ZERO));
    }

    @Test
    void lockAtMostForIncludesTheTimeThatLockingTakes() {
        LockProvider slow = configuration -> {
            ClockProvider.setClock(Clock.offset(Clock.systemUTC(), LONG));
            return Optional.of(() -> { });
        };
        SimpleLock lock = FencepostLockProvider.builder(FENCEPOST.client()).ttl(LONG).formerProvider(slow).build()
                .lock(config(LONG, ZERO)).orElseThrow();
        Databases.await("the lock has ended with the former provider's", this::isFree);
        lock.unlock();
    }

    @Test
    void lockAtLeastForEndsBeforeTheTtl() {
        long start = System.nanoTime();
        provider.lock(config(LONG, Duration.ofSeconds(1))).orElseThrow().unlock();

        Databases.await("the lock is free", this::isFree);

        assertThat(Duration.ofNanos(System.nanoTime() - start)).isGreaterThanOrEqualTo(Duration.ofSeconds(1));
    }

    @Test
    void lockAtLeastForOutlastsTheProcess() {
        try (Fencepost client = Fencepost.builder().endpoints(FENCEPOST.endpoint()).build()) {
            FencepostLockProvider.builder(client).build().lock(config(LONG, LONG)).orElseThrow().unlock();
        }
        assertThat(FENCEPOST.client().getLease(name).orElseThrow().holders().get(0).expiresIn()).isGreaterThan(Duration.ofMinutes(30));
    }

    @Test
    void anExtensionLengthensLockAtLeastFor() {
        provider.lock(config(LONG, ZERO)).orElseThrow().extend(LONG.plus(LONG), LONG.plus(LONG)).orElseThrow().unlock();

        assertThat(isFree()).isFalse();
    }

    @Test
    void lockAtLeastForMayExceedADay() {
        Duration week = Duration.ofDays(7);
        provider.lock(config(week, week)).orElseThrow().unlock();
        ClockProvider.setClock(Clock.offset(Clock.systemUTC(), Duration.ofDays(6)));
        assertThat(provider.lock(config(week, week))).isEmpty();

        ClockProvider.setClock(Clock.offset(Clock.systemUTC(), Duration.ofDays(8)));
        provider.lock(config(week, week)).orElseThrow().unlock();
    }

    @Test
    void anOutageThrowsAndFreesTheFormerLock() throws IOException {
        try (ServerSocket silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
                Fencepost client = Fencepost.builder()
                        .endpoints("http://127.0.0.1:" + silent.getLocalPort()).patience(Duration.ofMillis(200)).build()) {
            LockProvider cutOff = FencepostLockProvider.builder(client).formerProvider(provider).build();
            assertThatThrownBy(() -> cutOff.lock(config(LONG, ZERO))).isInstanceOf(LockException.class);
        }
        assertThat(isFree()).isTrue();
    }

    @Test
    void aRefusalAtTheStartThrowsAndFreesTheLock() {
        Databases.admin(URL).execute("SELECT fencepost_guard('lease:" + name + "', 'another', 1)");
        assertThatThrownBy(() -> provider.lock(config(LONG, LONG))).isInstanceOf(LockException.class).hasMessageContaining("another lease");

        Databases.empty(URL);
        assertThat(isFree()).isTrue();
    }
}
