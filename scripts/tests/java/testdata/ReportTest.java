import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.junit.FencepostExtension;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class ReportTest {
    @RegisterExtension
    final FencepostExtension server = new FencepostExtension();

    /** Stands for your storage. It remembers the highest token that it has seen. */
    static class Store {
        long token;
        String text = "";

        void save(Lease lease, String newText) {
            if (lease.token() < token) {
                throw new IllegalStateException("a newer holder has written");
            }
            token = lease.token();
            text = newText;
        }
    }

    @Test
    void aLateWriteIsRefused() {
        Store db = new Store();
        Lease former = server.client().lease("report").ttl(Duration.ofMinutes(10)).acquire();
        Lease successor = server.replace("report");
        db.save(successor, "new");
        assertThrows(IllegalStateException.class, () -> db.save(former, "late"));
        assertEquals("new", db.text);
    }

    @Test
    void aRevokedHolderIsTold() {
        assertThrows(LeaseLostException.class, () -> server.client().lease("report").ttl(Duration.ofMinutes(10)).run(lease -> {
            server.revoke("report");
            assertFalse(lease.isHeld());
        }));
    }
}
