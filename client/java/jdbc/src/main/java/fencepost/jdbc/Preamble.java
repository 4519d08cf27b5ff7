package fencepost.jdbc;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/** The settings with which a transaction of PostgreSQL has begun. While it has done nothing else, it can be rolled back and repeated. */
final class Preamble {
    private static final int MAX_STEPS = 32;
    private static final String SET_CONFIG = "(?i)\\s*SELECT\\s+(pg_catalog\\.)?set_config\\s*\\(\\s*";
    private static final Pattern SETTING =
            Pattern.compile("(?i)(\\s*SET\\s[^;?]*+[\\s;]*+)++|" + SET_CONFIG + "('[^']*'\\s*,\\s*){2}(true|false)\\s*\\)[\\s;]*");
    private static final Pattern BOUND_PATH = Pattern.compile(SET_CONFIG + "'search_path'\\s*,\\s*\\?\\s*,\\s*true\\s*\\)[\\s;]*");

    /** It gets the search path that the last step has left. */
    interface Step {
        void repeat(String searchPath) throws SQLException;
    }

    private final List<Step> steps = new ArrayList<>();
    private boolean repeatable = true;

    boolean isRepeatable() {
        return repeatable;
    }

    boolean isEmpty() {
        return steps.isEmpty();
    }

    void end() {
        repeatable = false;
    }

    void add(Step step) {
        repeatable &= steps.size() < MAX_STEPS;
        if (repeatable) {
            steps.add(step);
        }
    }

    /** Notes a call of the job. Its statement may be closed by the time of the repetition, so this keeps the text. */
    void add(Connection driver, List<String> texts, Effect effect, SqlCall<?> call) {
        String text = repeatable && texts.size() == 1 ? SqlTokens.withoutComments(texts.get(0), Dialect.POSTGRES) : "";
        if (texts.isEmpty() && effect == Effect.CONFIGURES) {
            add(path -> call.call());
        } else if (SETTING.matcher(text).matches()) {
            add(path -> Guard.execute(driver, text));
        } else if (BOUND_PATH.matcher(text).matches()) {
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
