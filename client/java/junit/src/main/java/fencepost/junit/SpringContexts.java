package fencepost.junit;

import fencepost.client.Fencepost;
import java.util.List;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.function.BooleanSupplier;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;

/**
 * Customizes each application context of Spring's test framework. It registers singletons that fencepost's Spring Boot
 * starter looks up by name: a factory for the client and, in an <i>unfenced</i> test, a marker. A test is unfenced if
 * its class has {@link Unfenced}, which turns the database's check of fencing tokens off.
 */
final class SpringContexts implements ContextCustomizerFactory {
    @Override
    public ContextCustomizer createContextCustomizer(Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
        return new Customizer(TestContextAnnotationUtils.hasAnnotation(testClass, Unfenced.class));
    }

    /** Spring includes the customizer in the key of its context cache, so a fenced test never gets an unfenced context. */
    private record Customizer(boolean unfenced) implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
            context.getBeanFactory().registerSingleton("fencepost.junit.clients", new Clients(unfenced));
            if (unfenced) {
                context.getBeanFactory().registerSingleton("fencepost.junit.unfenced", new NodeIsRunning());
                Map<String, Object> properties = Map.of("management.health.fencepost.enabled", "false");
                context.getEnvironment().getPropertySources().addLast(new MapPropertySource("fencepost.junit", properties));
            }
        }
    }

    /**
     * Builds the starter's client from a builder and the configured endpoints. Normally that is a
     * {@link FollowingClient}, which switches to each test's new node.
     */
    private record Clients(boolean unfenced) implements BiFunction<Fencepost.Builder, List<String>, Fencepost> {
        @Override
        public Fencepost apply(Fencepost.Builder builder, List<String> endpoints) {
            // The running test node that the endpoints name, or null.
            FencepostServer named = RunningServers.at(endpoints);
            // If the endpoints name some other cluster, a fenced test gets an ordinary client for that cluster.
            if (named == null && !endpoints.isEmpty() && !unfenced) {
                return builder.endpoints(endpoints.toArray(String[]::new)).build();
            }
            return FollowingClient.create(builder, named);
        }
    }

    /**
     * The marker of an unfenced test. It tells the starter whether a node is running, and so whether jobs acquire
     * leases.
     */
    private record NodeIsRunning() implements BooleanSupplier {
        @Override
        public boolean getAsBoolean() {
            return RunningServers.latest() != null;
        }
    }
}
