import java.io.*;
import java.sql.*;
import java.time.*;
import org.postgresql.PGConnection;

/** Stores and reads local times around both changes of daylight saving time, in the machine's zone. */
public class NewYork {
    public static void main(String[] arguments) throws SQLException, IOException {
        var env = System.getenv();
        var url = "jdbc:postgresql://" + env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
        var connection = DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"));
        var statement = connection.createStatement();
        statement.execute("CREATE TABLE sales (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, sold timestamptz)");
        statement.execute("INSERT INTO sales (sold) VALUES ('2026-01-03 12:00')");
        var insert = connection.prepareStatement("INSERT INTO sales (sold) VALUES (?)", new String[] {"id"});
        for (var each : new String[] {"2026-01-03T23:30", "2026-03-08T02:30", "2026-11-01T01:30", "1880-01-01T00:00"}) {
            var local = LocalDateTime.parse(each);
            for (var value : new Object[] {local, Timestamp.valueOf(local), local.toLocalDate()}) {
                insert.setObject(1, value);
                insert.executeUpdate();
                print(insert.getGeneratedKeys());
            }
        }
        var copies = connection.unwrap(PGConnection.class).getCopyAPI();
        copies.copyIn("COPY sales (sold) FROM STDIN", new StringReader("2026-07-04 21:00\n"));
        copies.copyOut("COPY (SELECT sold FROM sales ORDER BY id) TO STDOUT", System.out);

        connection.setAutoCommit(false);
        var totals = connection.prepareStatement(
            "SELECT sold::date, date_trunc('day', sold) + interval '1 day', min(sold AT TIME ZONE 'Asia/Tokyo'), count(*)"
                + " FROM sales WHERE sold < ? GROUP BY 1, 2 ORDER BY 1");
        totals.setFetchSize(2);
        totals.setObject(1, LocalDateTime.parse("2026-11-01T01:00"));
        // From the sixth run, results are binary.
        for (int run = 0; run < 7; run++) print(totals.executeQuery());
    }

    static void print(ResultSet rows) throws SQLException {
        while (rows.next()) {
            for (int place = 1; place <= rows.getMetaData().getColumnCount(); place++) {
                System.out.print(rows.getObject(place) + "|");
            }
            System.out.println();
        }
    }
}
