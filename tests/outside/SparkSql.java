import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Map;
import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.functions;

/** Runs each line of the input as Spark SQL, and prints a line of JSON with the rows or the error. */
public class SparkSql {
  private static final Map<String, String> AS_IN_THE_LEDGER =
      Map.of("timestampFormat", "yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXX", "timeZone", "UTC");

  public static void main(String[] arguments) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    var output = new PrintStream(System.out, true, UTF_8);
    System.setOut(System.err);
    var json = new ObjectMapper();
    try (var spark = SparkSession.builder().getOrCreate()) {
      for (String line; (line = input.readLine()) != null; ) {
        output.println(json.writeValueAsString(answer(spark, line)));
      }
    }
    System.exit(0);
  }

  private static Map<String, Object> answer(SparkSession spark, String statement) {
    try {
      var result = spark.sql(statement);
      var texts = result.select(functions.to_json(functions.struct("*"), AS_IN_THE_LEDGER));
      return Map.of(
          "types", result.schema().catalogString(),
          "rows", texts.collectAsList().stream().map(row -> row.getString(0)).toList(),
          "executors", spark.sparkContext().statusTracker().getExecutorInfos().length - 1);
    } catch (Exception error) {
      return Map.of("error", error.toString());
    }
  }
}
