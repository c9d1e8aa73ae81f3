import java.sql.DriverManager;
import java.util.Arrays;

/** Inserts 200 rows in two batches, of which only the second is prepared, and prints their counts. */
public class Batch {
    public static void main(String[] arguments) throws Exception {
        var env = System.getenv();
        var address = env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
        for (int threshold = 0; threshold < 2; threshold++) {
            var url = "jdbc:postgresql://" + address + "?prepareThreshold=" + threshold;
            try (var connection = DriverManager.getConnection(url, env.get("PGUSER"), null)) {
                var insert = connection.prepareStatement("INSERT INTO t VALUES (?, ?)");
                for (int n = 0; n < 100; n++) {
                    insert.setInt(1, 100 * threshold + n);
                    insert.setString(2, "x");
                    insert.addBatch();
                }
                System.out.println(Arrays.stream(insert.executeBatch()).sum());
            }
        }
    }
}
