package fencepost.spring;

import fencepost.client.FencepostException;
import fencepost.client.Hooks;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Counts what happens to leases, in Micrometer. No meter has a lease's name as a tag, because names can be many. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(name = "io.micrometer.core.instrument.binder.MeterBinder")
final class MetricsConfiguration {
    @Bean
    LeaseMetrics fencepostMetrics() {
        return new LeaseMetrics();
    }

    /**
     * The auto-configuration adds each {@link Hooks} bean to the client, which then calls it for each event of a lease.
     */
    static final class LeaseMetrics implements Hooks, MeterBinder {
        private final List<MeterRegistry> registries = new CopyOnWriteArrayList<>();
        private final AtomicInteger held = new AtomicInteger();

        @Override
        public void bindTo(MeterRegistry registry) {
            // Register every meter now, with the value 0. An alert on an increase would miss the first loss if its
            // counter appeared only then.
            List.of("waiting", "acquired", "renewal_failed", "lost", "released").forEach(event -> events(registry, event));
            waits(registry);
            Gauge.builder("fencepost.lease.held", held, AtomicInteger::get)
                    .description("Leases that this process holds").register(registry);
            registries.add(registry);
        }

        private static Counter events(MeterRegistry registry, String event) {
            return Counter.builder("fencepost.lease.events")
                    .description("What has happened to leases").tag("event", event).register(registry);
        }

        private static Timer waits(MeterRegistry registry) {
            return Timer.builder("fencepost.lease.wait").description("Time until a lease was acquired").register(registry);
        }

        private void count(String event) {
            registries.forEach(registry -> events(registry, event).increment());
        }

        @Override
        public void waiting(String name) {
            count("waiting");
        }

        @Override
        public void acquired(Lease lease, Duration waited) {
            held.incrementAndGet();
            registries.forEach(registry -> waits(registry).record(waited));
            count("acquired");
        }

        @Override
        public void renewalFailed(Lease lease, FencepostException error) {
            count("renewal_failed");
        }

        @Override
        public void lost(Lease lease, LeaseLostException error) {
            held.decrementAndGet();
            count("lost");
        }

        @Override
        public void released(Lease lease) {
            held.decrementAndGet();
            count("released");
        }
    }
}
