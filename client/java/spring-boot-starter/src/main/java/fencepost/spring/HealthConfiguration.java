package fencepost.spring;

import fencepost.client.ClusterStatus;
import fencepost.client.Fencepost;
import fencepost.client.FencepostException;
import java.time.Duration;
import java.util.Map;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** The health indicator, which is up while the cluster has a quorum. Boot 3 and Boot 4 have its interface in different packages. */
final class HealthConfiguration {
    private static final String BEAN = "fencepostHealthIndicator";
    /**
     * The indicator's own property decides. If that is not set, Boot's default for all indicators does, or else it is
     * on.
     */
    private static final String ENABLED = "${management.health.fencepost.enabled:${management.health.defaults.enabled:true}}";
    /** How long a health check waits for the cluster's leader to answer. */
    private static final Duration PATIENCE = Duration.ofSeconds(3);

    private HealthConfiguration() {
    }

    private record Report(String status, Map<String, Object> details) {
        static Report of(Fencepost client) {
            try {
                ClusterStatus cluster = client.status(PATIENCE);
                return new Report("UP", Map.of("leader", cluster.leader(), "problems", cluster.problems()));
            } catch (FencepostException e) {
                return new Report("DOWN", Map.of("error", e.toString()));
            }
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
    @ConditionalOnExpression(ENABLED)
    static final class Boot3 {
        @Bean(BEAN)
        @ConditionalOnMissingBean(name = BEAN)
        org.springframework.boot.actuate.health.HealthIndicator indicator(Fencepost client) {
            return () -> {
                Report report = Report.of(client);
                return org.springframework.boot.actuate.health.Health.status(report.status()).withDetails(report.details()).build();
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
    @ConditionalOnExpression(ENABLED)
    static final class Boot4 {
        @Bean(BEAN)
        @ConditionalOnMissingBean(name = BEAN)
        org.springframework.boot.health.contributor.HealthIndicator indicator(Fencepost client) {
            return () -> {
                Report report = Report.of(client);
                return org.springframework.boot.health.contributor.Health.status(report.status()).withDetails(report.details()).build();
            };
        }
    }
}
