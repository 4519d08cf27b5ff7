package fencepost.jdbc;

import java.util.List;
import java.util.Set;

/** What comes first in SQL for PostgreSQL: a LOCK, or a statement that takes the transaction's snapshot. */
enum FirstAccess {
    LOCK, SNAPSHOT, NEITHER;

    private static final Set<String> TAKE_NO_SNAPSHOT = Set.of("SET", "RESET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK",
            "LISTEN", "NOTIFY", "UNLISTEN", "FETCH", "MOVE", "CHECKPOINT");

    static FirstAccess of(List<String> texts) {
        for (String text : texts) {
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
