package fencepost.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method under a lease, so on one machine at a time, and fences its database transactions.
 *
 * <pre>
 * &#64;Scheduled(cron = "0 0 3 * * *")
 * &#64;Leased(value = "payroll", resources = "orders", oncePer = "1d")
 * &#64;Transactional
 * public void pay() { ... }
 * </pre>
 *
 * <p>The lease is acquired before the method's transaction begins, and released after it ends. With {@code @Async}, it is
 * acquired on the asynchronous thread. The method finds the lease in
 * {@link fencepost.client.Lease#current()}. If the lease is lost, the method's thread is interrupted, its statements fail,
 * and the call throws a {@link fencepost.client.LeaseLostException}, without the wrappers of Spring and the ORM.
 *
 * <p>Call the method outside any transaction, and from another bean: a call within one bean bypasses Spring's proxy.
 * It must not be private, final or static. With {@code REQUIRES_NEW}, it may be called inside a transaction.
 * Other threads are fenced only if their executor has a {@link LeaseTaskDecorator}.
 *
 * <p>All texts may have placeholders such as {@code ${app.name}}. Durations are written as in Boot's properties, such as {@code 10s}.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Leased {
    /** The name of the lease. It may use the method's arguments, as in {@code "invoices/#{#customer.id}"}. */
    String value();

    /**
     * The names under which the database remembers the highest token, such as the protected tables that the method changes.
     * They may use the method's arguments, too. The default is {@code lease:NAME}.
     */
    String[] resources() default {};

    /**
     * Runs the method only if no machine has completed it in this period, such as {@code 1d}. The method must return
     * void.
     *
     * <p>If a process dies after the work but before the run is recorded, the method runs again. To make that harmless,
     * store the run's period with your data, under a unique constraint. {@link fencepost.client.Lease#onceRun()} gives
     * the period.
     */
    String oncePer() default "";

    /**
     * The name of this job's record, the key in which its runs are noted. Set it if several jobs with {@link #oncePer}
     * use one lease. The key is {@code LEASE/once/ONCE_NAME}, or {@code LEASE/once} if this is not set.
     *
     * <p>A new name starts an empty record, so the job runs again in the current period. The name has 1 to 64 letters,
     * digits, dots, underscores and hyphens, begins with a letter or digit, and is not {@code once}.
     */
    String onceName() default "";

    /** The time zone in which the periods begin, such as {@code Europe/Berlin}. The default is UTC. */
    String zone() default "";

    /** How long the lease outlives a process that has died or stalls. The default is the property {@code fencepost.ttl}. */
    String ttl() default "";

    /** How long to wait while somebody else holds the lease. The wait ends when the application shuts down. */
    String waitUpTo() default "0s";

    /**
     * Whether to return without running if somebody else holds the lease. The method must then return void. If this is
     * false, the call throws a {@link fencepost.client.LeaseHeldException} instead. A void method with
     * {@code @Scheduled} or {@link #oncePer} behaves as if this were true.
     */
    boolean skipIfHeld() default false;
}
