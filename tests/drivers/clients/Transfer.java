import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.time.format.DateTimeFormatter;
import java.util.*;

public class Transfer {
    static Connection connection;

    public static void main(String[] arguments) throws SQLException {
        var env = System.getenv();
        var address = env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
        connection = DriverManager.getConnection("jdbc:postgresql://" + address, env.get("PGUSER"), null);
        connection.setAutoCommit(false);
        for (int id = 1; id <= 7; id++) transfer(id, 1, 2, new BigDecimal("0.10"));
        transfer(8, 2, 1, BigDecimal.ONE);
        transfer(7, 1, 2, BigDecimal.ONE);
        try (var rows = connection.createStatement().executeQuery("SELECT * FROM accounts ORDER BY id")) {
            while (rows.next()) {
                System.out.println(rows.getInt(1) + "|" + rows.getString(2) + "|" + rows.getBigDecimal(3));
            }
        }
        // From the sixth run, results are binary.
        var distinct = new HashSet<String>();
        for (long id = 1; id <= 7; id++) distinct.add(read(id));
        distinct.forEach(System.out::println);

        var columns = new ArrayList<String>();
        try (var rows = connection.getMetaData().getColumns(null, "public", "accounts", null)) {
            while (rows.next()) columns.add(rows.getString("COLUMN_NAME") + " " + rows.getString("TYPE_NAME"));
        }
        assert columns.equals(List.of("id int4", "owner text", "balance numeric")) : columns;
    }

    static void transfer(long id, int source, int target, BigDecimal amount) throws SQLException {
        var booked = OffsetDateTime.parse("2026-03-29T03:30:00.123456+02:00");
        var due = LocalDate.of(2026, 4, 1);
        try {
            change("INSERT INTO transfers VALUES (?, ?, ?, ?, ?, ?)", id, source, target, amount, booked, due);
            change("UPDATE accounts SET balance = balance - ? WHERE id = ?", amount, source);
            change("UPDATE accounts SET balance = balance + ? WHERE id = ?", amount, target);
            connection.commit();
        } catch (SQLException error) {
            System.out.println(error.getSQLState());
            System.err.println(error);
            connection.rollback();
        }
    }

    static void change(String text, Object... values) throws SQLException {
        try (var statement = connection.prepareStatement(text)) {
            for (int place = 0; place < values.length; place++) statement.setObject(place + 1, values[place]);
            int changed = statement.executeUpdate();
            assert changed == 1 : changed;
        }
    }

    static String read(long id) throws SQLException {
        try (var statement = connection.prepareStatement("SELECT amount, booked, due FROM transfers WHERE id = ?")) {
            statement.setLong(1, id);
            var row = statement.executeQuery();
            row.next();
            var format = DateTimeFormatter.ofPattern("yyyy-MM-dd HH:mm:ss.SSSSSSx");
            var booked = row.getObject(2, OffsetDateTime.class).format(format);
            return row.getBigDecimal(1) + "|" + booked + "|" + row.getObject(3, LocalDate.class);
        }
    }
}
