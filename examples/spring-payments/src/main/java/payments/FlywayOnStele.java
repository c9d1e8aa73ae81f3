package payments;

import java.util.concurrent.Callable;
import org.flywaydb.core.api.FlywayException;
import org.flywaydb.core.api.configuration.Configuration;
import org.flywaydb.core.internal.database.base.Table;
import org.flywaydb.core.internal.jdbc.JdbcConnectionFactory;
import org.flywaydb.core.internal.jdbc.StatementInterceptor;
import org.flywaydb.core.internal.strategy.RetryStrategy;
import org.flywaydb.database.postgresql.PostgreSQLConnection;
import org.flywaydb.database.postgresql.PostgreSQLDatabase;
import org.flywaydb.database.postgresql.PostgreSQLDatabaseType;

/** Flyway's support for PostgreSQL, without advisory locks. META-INF/services registers it. */
public class FlywayOnStele extends PostgreSQLDatabaseType {
    @Override
    public int getPriority() {
        return super.getPriority() + 1;
    }

    @Override
    public PostgreSQLDatabase createDatabase(
            Configuration configuration, JdbcConnectionFactory factory, StatementInterceptor interceptor) {
        return new PostgreSQLDatabase(configuration, factory, interceptor) {
            @Override
            public boolean supportsDdlTransactions() {
                return false; // Flyway then records a failed migration, and does not run it again.
            }

            @Override
            public boolean useSingleConnection() {
                return true; // A migration's last part commits together with its row of the history.
            }

            @Override
            public String getRawCreateScript(Table history, boolean baseline) {
                return super.getRawCreateScript(history, baseline) // Stele adds keys only to empty tables.
                        .replaceFirst("INT NOT NULL", "INT PRIMARY KEY")
                        .replaceFirst("ALTER TABLE [^;]*;", "");
            }

            @Override
            protected PostgreSQLConnection doGetConnection(java.sql.Connection connection) {
                return new RowLocking(this, connection);
            }
        };
    }

    /** The lock is a row of the history with a negative rank, which Flyway does not read. */
    private static class RowLocking extends PostgreSQLConnection {
        RowLocking(PostgreSQLDatabase database, java.sql.Connection connection) {
            super(database, connection);
        }

        @Override
        public <T> T lock(Table history, Callable<T> work) {
            String lock = "INSERT INTO " + history + " VALUES (-100, NULL, 'lock', '', '', NULL,"
                    + " current_user, now(), 0, true) ON CONFLICT (installed_rank) DO NOTHING RETURNING type";
            String unlock = "DELETE FROM " + history + " WHERE installed_rank = -100";
            try {
                if (!history.exists()) return work.call(); // Only one CREATE TABLE can succeed.
                new RetryStrategy().doWithRetries(
                        () -> !jdbcTemplate.queryForStringList(lock).isEmpty(),
                        "Interrupted while waiting for the lock",
                        "Locked. If no migration is running, undo the parts of any migration that the history"
                                + " does not list, since it will run again. Then: " + unlock);
                try {
                    return work.call();
                } finally {
                    jdbcTemplate.execute(unlock);
                }
            } catch (RuntimeException error) {
                throw error;
            } catch (Exception error) {
                throw new FlywayException(error);
            }
        }
    }
}
