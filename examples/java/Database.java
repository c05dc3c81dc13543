import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;

/** Plain JDBC for FlashSale.java, in place of your JdbcTemplate or MyBatis. */
public final class Database {
    private static final String POSTGRES_DUPLICATE_KEY = "23505";
    private static final int MYSQL_DUPLICATE_KEY = 1062;

    /** The body of a transaction. */
    public interface Work<T> {
        T run(Transaction tx) throws SQLException;
    }

    /** Converts the current row. */
    public interface RowMapper<T> {
        T map(ResultSet row) throws SQLException;
    }

    /** An open transaction, at the database's default isolation level. */
    public record Transaction(Connection connection) {
        /** Returns whether the statement has written a row. */
        public boolean update(String sql, Object... values) throws SQLException {
            try (PreparedStatement statement = connection.prepareStatement(sql)) {
                bind(statement, values);
                return statement.executeUpdate() > 0;
            }
        }

        public <T> List<T> query(String sql, RowMapper<T> mapper, Object... values) throws SQLException {
            try (PreparedStatement statement = connection.prepareStatement(sql)) {
                bind(statement, values);
                ResultSet rows = statement.executeQuery();

                List<T> result = new ArrayList<>();
                while (rows.next()) {
                    result.add(mapper.map(rows));
                }
                return result;
            }
        }
    }

    private final DataSource pool;

    public Database(DataSource pool) {
        this.pool = pool;
    }

    public <T> T transaction(Work<T> work) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            connection.setAutoCommit(false);
            try {
                T result = work.run(new Transaction(connection));
                connection.commit();
                return result;
            } catch (SQLException | RuntimeException error) {
                connection.rollback();
                throw error;
            }
        }
    }

    /** Like {@link #transaction}, but a duplicate key rolls it back and returns false. */
    public boolean unlessDuplicate(Work<Boolean> work) throws SQLException {
        try {
            return transaction(work);
        } catch (SQLException error) {
            if (POSTGRES_DUPLICATE_KEY.equals(error.getSQLState()) || error.getErrorCode() == MYSQL_DUPLICATE_KEY) {
                return false;
            }
            throw error;
        }
    }

    /** One statement in its own transaction. */
    public boolean update(String sql, Object... values) throws SQLException {
        return transaction(tx -> tx.update(sql, values));
    }

    /** One query in its own transaction, so it sees all earlier commits, also in MySQL. */
    public <T> List<T> query(String sql, RowMapper<T> mapper, Object... values) throws SQLException {
        return transaction(tx -> tx.query(sql, mapper, values));
    }

    private static void bind(PreparedStatement statement, Object[] values) throws SQLException {
        for (int index = 0; index < values.length; index++) {
            statement.setObject(index + 1, values[index]);
        }
    }
}
