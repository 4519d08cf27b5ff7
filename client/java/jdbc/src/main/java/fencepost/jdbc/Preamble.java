package fencepost.jdbc;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/**
 * Records the settings, such as SET statements, at the start of a PostgreSQL transaction, so that they can be replayed.
 *
 * <p>The settings may select a target that the fence has not entered yet. Entering takes a commit. So while the
 * transaction has only made settings, {@link Takeover} rolls it back, commits a call of the guard, and then replays the
 * settings.
 */
final class Preamble {
    /** A transaction with more settings than this is not replayed. */
    private static final int MAX_STEPS = 32;
    /** The start of a pattern, which matches "SELECT set_config(". */
    private static final String SET_CONFIG = "(?i)\\s*SELECT\\s+(pg_catalog\\.)?set_config\\s*\\(\\s*";
    /** Matches SET statements, or a call of set_config, without parameters. Their text is enough to replay them. */
    private static final Pattern SETTING =
            Pattern.compile("(?i)(\\s*SET\\s[^;?]*+[\\s;]*+)++|" + SET_CONFIG + "('[^']*'\\s*,\\s*){2}(true|false)\\s*\\)[\\s;]*");
    /** Matches a call of set_config that takes the transaction's search path as a parameter. */
    private static final Pattern BOUND_PATH = Pattern.compile(SET_CONFIG + "'search_path'\\s*,\\s*\\?\\s*,\\s*true\\s*\\)[\\s;]*");

    /** Replays one setting. The argument is the search path that was in effect before the rollback. */
    interface Step {
        void repeat(String searchPath) throws SQLException;
    }

    private final List<Step> steps = new ArrayList<>();
    /** True while {@link #steps} has everything that the transaction has done, so that it can be replayed. */
    private boolean repeatable = true;

    boolean isRepeatable() {
        return repeatable;
    }

    boolean isEmpty() {
        return steps.isEmpty();
    }

    /** Records that the transaction has done something that can't be replayed. */
    void end() {
        repeatable = false;
    }

    void add(Step step) {
        repeatable &= steps.size() < MAX_STEPS;
        if (repeatable) {
            steps.add(step);
        }
    }

    /**
     * Records a call that the job makes. If the call is not a setting, the transaction can no longer be replayed. The
     * job may close its statement before the replay, so this keeps the SQL text instead of the statement.
     */
    void add(Connection driver, List<String> texts, Effect effect, SqlCall<?> call) {
        // Only a single text can be a setting. In all other cases, the empty string matches neither pattern below.
        String text = repeatable && texts.size() == 1 ? SqlTokens.withoutComments(texts.get(0), Dialect.POSTGRES) : "";
        // A setting without SQL is a JDBC call such as setSchema, which can simply be made again.
        if (texts.isEmpty() && effect == Effect.CONFIGURES) {
            add(path -> call.call());
        } else if (SETTING.matcher(text).matches()) {
            add(path -> Guard.execute(driver, text));
        } else if (BOUND_PATH.matcher(text).matches()) {
            // The parameter's value was not recorded, but it is the search path that was in effect before the rollback.
            add(path -> {
                try (PreparedStatement statement = driver.prepareStatement(text)) {
                    statement.setString(1, path);
                    statement.execute();
                }
            });
        } else {
            end();
        }
    }

    void repeat(String searchPath) throws SQLException {
        for (Step step : steps) {
            step.repeat(searchPath);
        }
    }
}
