package fencepost.spring;

import java.lang.reflect.Method;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.springframework.aop.scope.ScopedProxyUtils;

/**
 * Warns of methods with {@link Leased#oncePer} that share a job's record, the key in which their runs are noted. Only
 * one of those methods would run in each period.
 */
final class OnceRecords {
    private final Map<String, Set<String>> methodsByKey = new TreeMap<>();

    /**
     * Registers a method of the named bean under the key of its record. {@code leased} is the method's parsed
     * annotation.
     */
    void add(String bean, Method method, LeasedMethod leased) {
        if (leased.oncePer() == null) {
            return;
        }
        // The lease's name may depend on the method's arguments, which are unknown here. Each such part is replaced
        // with "*".
        String key = leased.name().withExpressionsAs("*") + "/once" + (leased.onceName() == null ? "" : "/" + leased.onceName());
        // The bean behind a scoped proxy is registered under an internal name. Use the name that the application has
        // given it.
        String owner = ScopedProxyUtils.isScopedTarget(bean) ? ScopedProxyUtils.getOriginalBeanName(bean) : bean;
        List<String> parameters = List.of(method.getParameterTypes()).stream().map(Class::getSimpleName).toList();
        String signature = owner + "." + method.getName() + "(" + String.join(", ", parameters) + ")";
        methodsByKey.computeIfAbsent(key, unused -> new TreeSet<>()).add(signature);
    }

    List<String> warnings() {
        return methodsByKey.entrySet().stream()
                .filter(entry -> entry.getValue().size() > 1)
                .map(entry -> "the @Leased methods " + entry.getValue() + " share the record " + entry.getKey()
                        + ", so only one of them runs in each period. If they are different jobs, set onceName. "
                        + "Name only the job that never ran: a new name starts an empty record, so the other would run again")
                .toList();
    }
}
