package fencepost.spring;

import fencepost.client.Fencepost;
import java.util.List;
import java.util.function.BiFunction;
import java.util.function.BooleanSupplier;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.util.ClassUtils;

/**
 * Reads the settings that the module fencepost-junit has registered as singletons in a test's application context:
 * <ul>
 * <li>"clients" is a function that builds the client from a builder and the configured endpoints.
 * <li>"unfenced" exists only in an unfenced test. It is a BooleanSupplier that tells whether a test node is running.
 * </ul>
 *
 * <p>Only objects from that module's package count, so that no property, profile or environment variable can pass for
 * these settings and turn the fence off.
 */
record TestSettings(ConfigurableListableBeanFactory beans) {
    private static final String PACKAGE = "fencepost.junit";
    private static final String MOCKITO = "org.mockito.Mockito";

    boolean isTest() {
        return ClassUtils.isPresent("org.springframework.test.context.TestContext", beans.getBeanClassLoader());
    }

    boolean isUnfenced() {
        return registered("unfenced") != null;
    }

    /** Tells whether jobs run as plain methods, because an unfenced test has no node. */
    boolean skipsLeases() {
        return registered("unfenced") instanceof BooleanSupplier nodeIsRunning && !nodeIsRunning.getAsBoolean();
    }

    /**
     * Builds the client. In a test with fencepost-junit, the client switches to each test's node. {@code endpoints} is
     * null if the property is not set.
     */
    @SuppressWarnings("unchecked")
    Fencepost build(Fencepost.Builder builder, List<String> endpoints) {
        var clients = (BiFunction<Fencepost.Builder, List<String>, Fencepost>) registered("clients");
        if (clients != null) {
            return clients.apply(builder, endpoints == null ? List.of() : endpoints);
        }
        return endpoints == null ? builder.build() : builder.endpoints(endpoints.toArray(String[]::new)).build();
    }

    /** Reports whether a bean is a Mockito mock. A spy doesn't count, since it runs the real method. */
    boolean isMock(Object bean) {
        ClassLoader loader = beans.getBeanClassLoader();
        if (bean == null || !ClassUtils.isPresent(MOCKITO, loader)) {
            return false;
        }
        try {
            var mockingDetails = ClassUtils.forName(MOCKITO, loader).getMethod("mockingDetails", Object.class);
            Object details = mockingDetails.invoke(null, bean);
            Class<?> type = mockingDetails.getReturnType();
            return (Boolean) type.getMethod("isMock").invoke(details) && !(Boolean) type.getMethod("isSpy").invoke(details);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("asking Mockito about a bean of " + bean.getClass() + " failed", e);
        }
    }

    /** Returns the singleton that fencepost-junit has registered under the name, or null if there is none. */
    private Object registered(String name) {
        Object object = beans.getSingleton(PACKAGE + "." + name);
        return object != null && object.getClass().getPackageName().equals(PACKAGE) ? object : null;
    }
}
