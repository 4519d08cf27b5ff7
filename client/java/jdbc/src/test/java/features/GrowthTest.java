package features;

import static org.assertj.core.api.Assertions.assertThat;

import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.lang.ref.WeakReference;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.jdbc.core.JdbcTemplate;

/** Nothing stays of a fence that has ended, while its data source, its connections and its thread live on. */
class GrowthTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final int ROUNDS = 200;
    /** Each connection of the pool may keep its last fence, with that lease. */
    private static final int MAX_KEPT = 40;

    @Test
    void fencesAndTheirLeasesAreCollected() throws SQLException {
        String url = DatabaseServer.POSTGRES.urlOrSkip();
        Databases.empty(url);
        List<WeakReference<Object>> dropped = new ArrayList<>();
        try (FencedDataSource dataSource = new FencedDataSource(Databases.pool(url))) {
            JdbcTemplate jdbc = new JdbcTemplate(dataSource);
            for (int round = 0; round < ROUNDS; round++) {
                String insert = Databases.insert("run " + round);
                FENCEPOST.client().lease("payroll").ttl(Databases.LONG).waitUpTo(Databases.LONG).run(lease -> {
                    try (Fence fence = dataSource.fence(lease)) {
                        jdbc.update(insert);
                        dropped.add(new WeakReference<>(fence));
                        dropped.add(new WeakReference<>(lease));
                    }
                });
            }
            assertThat(Databases.labels(url)).hasSize(ROUNDS);
            Databases.await("nearly all fences and leases are collected", () -> {
                System.gc();
                return dropped.stream().filter(reference -> !reference.refersTo(null)).count() <= MAX_KEPT;
            });
        }
    }
}
