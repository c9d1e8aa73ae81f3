import com.amazon.ion.IonList;
import com.amazon.ion.IonSystem;
import com.amazon.ion.IonValue;
import com.amazon.ion.system.IonSystemBuilder;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Executors;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.qldbsession.QldbSessionClient;
import software.amazon.qldb.QldbDriver;
import software.amazon.qldb.RetryPolicy;
import software.amazon.qldb.TransactionExecutor;

/** Runs each line of standard input with AWS's driver, and prints a line of Ion. Tabs separate the words. */
public class Teller {
    static final IonSystem ION = IonSystemBuilder.standard().build();
    static QldbDriver driver;

    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            try {
                System.out.println(answer(line.split("\t")));
            } catch (Exception error) {
                System.out.println(ION.newString(error.toString()));
            }
        });
        System.exit(0);
    }

    static IonValue answer(String[] words) throws Exception {
        List<String> rest = Arrays.asList(words).subList(1, words.length);
        IonList found = ION.newEmptyList();
        switch (words[0]) {
            case "connect" -> connect(words[1], words[2], words[3], words[4]);
            case "tables" -> driver.getTableNames().forEach(name -> found.add(ION.newString(name)));
            case "transfer" -> transferAtOnce(rest);
            default -> {
                List<IonValue> parameters = rest.stream().map(ION::singleValue).toList();
                driver.execute(txn -> {
                    return txn.execute(words[0], parameters);
                }).forEach(row -> found.add(ION.clone(row)));
            }
        }
        return found;
    }

    static void connect(String endpoint, String ledger, String keyId, String secret) throws Exception {
        if (driver != null) driver.close();
        var key = AwsBasicCredentials.create(keyId, secret);
        // With all three given, the SDK does not ask a metadata service.
        var client = QldbSessionClient.builder()
                .endpointOverride(URI.create(endpoint))
                .region(Region.EU_WEST_1)
                .credentialsProvider(StaticCredentialsProvider.create(key));
        driver = QldbDriver.builder().ledger(ledger).sessionClientBuilder(client).build();
    }

    /** Each order is a name and two numbers of accounts, separated by spaces. */
    static void transferAtOnce(List<String> orders) throws Exception {
        // The driver's own limit of 4 retries is low for accounts that several threads use.
        RetryPolicy patient = RetryPolicy.builder().maxRetries(1000).build();
        var pool = Executors.newFixedThreadPool(4);
        var running = orders.stream().map(order -> pool.submit(() -> driver.execute(txn -> {
            String[] words = order.split(" ");
            add(txn, words[1], -1);
            add(txn, words[2], 1);
            txn.execute("INSERT INTO Transfers VALUE {'name': ?}", ION.newString(words[0]));
        }, patient))).toList();
        pool.shutdown();
        for (var each : running) each.get();
    }

    static void add(TransactionExecutor txn, String account, int change) {
        IonValue no = ION.singleValue(account);
        var balance = txn.execute("SELECT VALUE balance FROM Accounts WHERE no = ?", no).iterator().next();
        IonValue changed = ION.newInt(Integer.parseInt(balance.toString()) + change);
        txn.execute("UPDATE Accounts SET balance = ? WHERE no = ?", changed, no);
    }
}
