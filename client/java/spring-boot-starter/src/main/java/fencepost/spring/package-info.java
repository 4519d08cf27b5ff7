/**
 * The Spring Boot starter, which runs a bean's methods under leases. Start with {@link fencepost.spring.Leased}.
 *
 * <p>A <i>job</i> is a call of a method that has {@code @Leased} or ShedLock's {@code @SchedulerLock}. Its <i>fence</i>
 * is the scope in which its transactions call the SQL guard, which checks the lease's fencing token: see {@link
 * fencepost.jdbc.FencedDataSource}. An <i>unfenced test</i> has the annotation {@code fencepost.junit.Unfenced}, which
 * turns the fence off. Advice is <i>outside</i> other advice if it begins earlier and finishes later.
 */
package fencepost.spring;
