/**
 * Fences a job's database transactions, below JPA, jOOQ, MyBatis and plain JDBC. Start with {@link
 * fencepost.jdbc.FencedDataSource}.
 *
 * <p>The <i>job</i> is the application code that runs under a lease. A <i>fence</i> is a scope in which the job's
 * transactions call the <i>guard</i>, the SQL function that checks the fencing token. A fence has <i>ended</i> once it
 * is closed or its lease is lost. "The fence" also means this package's own code, as opposed to the application's.
 *
 * <p>A <i>router</i> is a data source that chooses among several databases or schemas, and a <i>target</i> is the
 * database and search path that a connection uses. To <i>enter</i> a target, or <i>take over</i> there, is to commit a
 * call of the guard before the job uses the target. That raises the watermarks, and so shuts out the lease's former
 * holders.
 *
 * <p>A <i>text</i> is a string of SQL, which may contain several statements. A connection is <i>exposed</i> once the
 * application has one of the driver's own objects, through which it can bypass this package's proxies.
 */
package fencepost.jdbc;
