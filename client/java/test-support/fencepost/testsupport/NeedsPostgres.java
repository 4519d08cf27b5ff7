package fencepost.testsupport;

import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import org.junit.jupiter.api.condition.EnabledIf;

/** Skips a test, or a class of tests, if PostgreSQL is not installed. */
@Retention(RetentionPolicy.RUNTIME)
@EnabledIf(value = "fencepost.testsupport.DatabaseServer#hasPostgres", disabledReason = "install the PostgreSQL server to run this test")
public @interface NeedsPostgres {
}
