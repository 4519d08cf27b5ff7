package fencepost.spring;

import fencepost.client.Fencepost;
import fencepost.client.LeaseRequest;
import fencepost.client.OnceRequest;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.time.ZoneId;
import java.util.List;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Scheduled;

/**
 * A method's {@link Leased}, parsed and checked.
 *
 * <p>The name and the resources are templates, because they may use the method's arguments.
 *
 * @param oncePer null if the method runs at every call
 * @param onceName the name of the job's record, or null if it has none
 * @param zone null for the client's default
 * @param scheduled whether it is a void method with {@code @Scheduled}
 */
record LeasedMethod(
        NameTemplate name, List<NameTemplate> resources,
        Duration ttl, Duration waitUpTo, Duration oncePer, String onceName, ZoneId zone, boolean skipIfHeld, boolean scheduled) {

    /**
     * Parses the method's annotation. It throws an IllegalStateException that names the method, if the annotation can't
     * work there. {@code placeholders} resolves Spring's {@code ${...}} in a string.
     */
    static LeasedMethod of(Method method, Class<?> beanClass, Duration defaultTtl, UnaryOperator<String> placeholders) {
        try {
            checkInterceptable(method);
            // Refuse a method that would return before its work is done, such as one with a reactive result.
            DeferredWork.checkDeclaration(method, beanClass);
            return parse(method, defaultTtl, placeholders);
        } catch (RuntimeException e) {
            throw misconfigured(method, e.getMessage(), e);
        }
    }

    static IllegalStateException misconfigured(Method method, String reason, Throwable cause) {
        return new IllegalStateException(
                "@Leased can't work on " + method.getDeclaringClass().getName() + "." + method.getName() + ": " + reason, cause);
    }

    private static LeasedMethod parse(Method method, Duration defaultTtl, UnaryOperator<String> placeholders) {
        Leased leased = AnnotatedElementUtils.findMergedAnnotation(method, Leased.class);
        Duration oncePer = duration(placeholders.apply(leased.oncePer()), null);
        String zone = placeholders.apply(leased.zone());
        if (oncePer == null && !zone.isEmpty()) {
            throw new IllegalArgumentException("it has a zone, but no oncePer");
        }
        String onceName = leased.onceName().isEmpty() ? null : placeholders.apply(leased.onceName());
        if (oncePer == null && onceName != null) {
            throw new IllegalArgumentException("it has a onceName, but no oncePer");
        }
        boolean skippable = oncePer != null || leased.skipIfHeld();
        if (skippable && method.getReturnType() != void.class) {
            throw new IllegalArgumentException("a call may be skipped, so the method must return void");
        }
        boolean scheduled = method.getReturnType() == void.class
                && !AnnotatedElementUtils.findMergedRepeatableAnnotations(method, Scheduled.class).isEmpty();
        return new LeasedMethod(
                NameTemplate.parse(placeholders.apply(leased.value()), method).requireLeaseName(),
                Stream.of(leased.resources()).map(text -> NameTemplate.parse(placeholders.apply(text), method)).toList(),
                duration(placeholders.apply(leased.ttl()), defaultTtl),
                duration(placeholders.apply(leased.waitUpTo()), Duration.ZERO),
                oncePer,
                onceName,
                zone.isEmpty() ? null : ZoneId.of(zone),
                // This is skipIfHeld, which oncePer and @Scheduled also turn on.
                skippable || scheduled,
                scheduled);
    }

    private static Duration duration(String text, Duration otherwise) {
        return text.isEmpty() ? otherwise : DurationStyle.detectAndParse(text);
    }

    private static void checkInterceptable(Method method) {
        int obstacles = method.getModifiers() & (Modifier.PRIVATE | Modifier.FINAL | Modifier.STATIC);
        if (obstacles != 0) {
            throw new IllegalArgumentException("it is " + Modifier.toString(obstacles) + ", so Spring's proxy can't intercept it");
        }
    }

    LeaseRequest request(Fencepost client, String leaseName) {
        return client.lease(leaseName).ttl(ttl).waitUpTo(waitUpTo);
    }

    /** Turns the request into one that runs its job only once in each period. {@code oncePer} must not be null. */
    OnceRequest once(LeaseRequest request) {
        OnceRequest once = zone == null ? request.oncePer(oncePer) : request.oncePer(oncePer, zone);
        return onceName == null ? once : once.named(onceName);
    }
}
