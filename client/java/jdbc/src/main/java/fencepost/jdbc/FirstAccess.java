package fencepost.jdbc;

import java.util.List;
import java.util.Set;

/**
 * Tells which comes first in SQL for PostgreSQL: a LOCK, or a statement that takes the transaction's snapshot. NEITHER
 * means that the SQL has only statements that do neither, such as SET.
 *
 * <p>The order matters at REPEATABLE READ and SERIALIZABLE, where the first query fixes what the whole transaction
 * sees. A job there runs LOCK before its first query, in order to see all that was committed while it waited for the
 * lock. But the guard is a query too, and runs before the LOCK. So {@link Transaction} refuses such a LOCK.
 */
enum FirstAccess {
    LOCK, SNAPSHOT, NEITHER;

    private static final Set<String> TAKE_NO_SNAPSHOT = Set.of("SET", "RESET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK",
            "LISTEN", "NOTIFY", "UNLISTEN", "FETCH", "MOVE", "CHECKPOINT");

    static FirstAccess of(List<String> texts) {
        for (String text : texts) {
            // A fast path for a single SELECT, INSERT, UPDATE or DELETE.
            if (Effect.isPlainStatement(text)) {
                return SNAPSHOT;
            }
            for (List<String> words : SqlTokens.statements(text, Dialect.POSTGRES)) {
                String verb = words.get(0);
                if (!TAKE_NO_SNAPSHOT.contains(verb)) {
                    return verb.equals("LOCK") ? LOCK : SNAPSHOT;
                }
            }
        }
        return NEITHER;
    }
}
