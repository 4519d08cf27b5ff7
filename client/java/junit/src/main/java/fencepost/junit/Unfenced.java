package fencepost.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Turns fencing off in the Spring Boot application context of a test class, and logs a warning. The jobs (methods with
 * {@code @Leased} or {@code @SchedulerLock}) then don't call the SQL guard. So they work on any database, such as H2,
 * and inside the test's transaction.
 *
 * <p>The jobs take their leases only while a {@link FencepostExtension} runs a node. Otherwise they are plain methods,
 * which need no cluster, run at every call, and have no current lease.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface Unfenced {
}
