import com.google.gson.Gson;
import com.google.gson.JsonParser;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;

/** Calls that may be repeated, from Java with JDBC. The server is the one of PGHOST, PGPORT and so on. */
public class Client {
    /** What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts. */
    static final Set<String> REPEAT = Set.of("40001", "40P01", "55P03", "57P01", "57P02", "57P03");

    static final Pattern LOST_SQLSTATES = Pattern.compile(System.getenv("LOST_SQLSTATES"));

    static final long SHOP = 7;

    interface Call<T> {
        T with(Connection connection) throws SQLException;
    }

    interface Step {
        void run() throws SQLException;
    }

    record Message(UUID id, long account, long amount) {}

    static Connection connect(String name) throws SQLException {
        var env = System.getenv();
        var connection = DriverManager.getConnection("jdbc:postgresql://%s:%s/%s?user=%s&ApplicationName=%s"
            .formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"), env.get("PGUSER"), name));
        connection.setAutoCommit(false);
        return connection;
    }

    /** The manual's rule. The driver reports 08006, without a server error message. */
    static boolean isLost(SQLException error) {
        var message = ((PSQLException) error).getServerErrorMessage();
        return error.getSQLState() == null || LOST_SQLSTATES.matcher(error.getSQLState()).find()
            || message != null && "FATAL".equals(message.getSeverity());
    }

    static String describe(SQLException error) {
        if (isLost(error)) {
            return "a lost connection";
        }
        var constraint = ((PSQLException) error).getServerErrorMessage().getConstraint();
        return error.getSQLState() + (constraint == null ? "" : " " + constraint);
    }

    static <T> T transaction(String name, Call<T> call) throws SQLException {
        try (var connection = connect(name)) { // rolls back what is open
            var answer = call.with(connection);
            connection.commit();
            return answer;
        }
    }

    /** Runs the call as a transaction, again where that can help. The key is the caller's, made before. */
    static <T> T repeating(String name, Call<T> call, Step beforeNext) throws SQLException, InterruptedException {
        for (int attempt = 0; ; attempt++) {
            try {
                return transaction(name, call);
            } catch (SQLException error) {
                if (attempt == 8 || !isLost(error) && !REPEAT.contains(error.getSQLState())) {
                    throw error;
                }
                System.out.println("again after " + describe(error));
                beforeNext.run();
                Thread.sleep(ThreadLocalRandom.current().nextLong(1 + (10L << attempt)));
            }
        }
    }

    static <T> T repeating(Call<T> call) throws SQLException, InterruptedException {
        return repeating("shop", call, () -> {});
    }

    static Call<String> debit(long account, UUID key, long amount) {
        return connection -> {
            try (var statement = connection.prepareStatement("SELECT debit_once(?, ?::text, ?)")) {
                statement.setLong(1, account);
                statement.setObject(2, key);
                statement.setLong(3, amount);
                var response = JsonParser.parseString(single(statement.executeQuery()).getString(1)).getAsJsonObject();
                return "balance " + response.get("balance").getAsLong();
            }
        };
    }

    static ResultSet run(Connection connection, String operation, UUID key, Map<String, ?> request, String effect,
        String wait) throws SQLException {
        var statement = connection.prepareStatement("SELECT state, replayed, response"
            + " FROM run_once(?::text, ?, ?::text, ?::jsonb, ?::regprocedure, wait_timeout => ?::interval)");
        statement.closeOnCompletion();
        statement.setLong(1, SHOP);
        statement.setString(2, operation);
        statement.setObject(3, key);
        statement.setString(4, new Gson().toJson(request));
        statement.setString(5, effect);
        statement.setString(6, wait);
        return single(statement.executeQuery());
    }

    static Call<String> pay(UUID key, Map<String, ?> request, String wait) {
        return connection -> {
            try (var row = run(connection, "take-payment:v1", key, request, "take_payment(jsonb)", wait)) {
                var response = JsonParser.parseString(row.getString("response")).getAsJsonObject();
                return "payment %s of %s, %s".formatted(response.get("payment_id"),
                    response.get("customer").getAsString(), row.getBoolean("replayed") ? "replayed" : "new");
            }
        };
    }

    static ResultSet single(ResultSet rows) throws SQLException {
        rows.next();
        return rows;
    }

    public static void main(String[] arguments) throws Exception {
        // The reply is lost on its way: the retry gets it.
        System.out.println(repeating("unlucky-debit", debit(1, UUID.randomUUID(), 100), () -> {}));
        System.out.println(repeating(debit(2, UUID.randomUUID(), 2)));

        var key = UUID.randomUUID();
        System.out.println(repeating(pay(key, Map.of("customer", "Zoë", "cents", 500), null)));
        System.out.println(repeating(pay(key, Map.of("cents", 500, "customer", "Zoë"), null)));

        // Errors that no repetition helps.
        for (var call : List.of(pay(key, Map.of("customer", "Zoë", "cents", 501), null),
            debit(1, UUID.randomUUID(), 5000))) {
            try {
                repeating(call);
            } catch (SQLException error) {
                System.out.println(describe(error));
            }
        }

        // Another transaction holds the key, and ends before the second attempt.
        var held = UUID.randomUUID();
        var request = Map.of("customer", "bob", "cents", 500);
        try (var holder = connect("shop")) {
            pay(held, request, null).with(holder);
            System.out.println(repeating("shop", pay(held, request, "0"), holder::commit));
        }

        // Another transaction has used the key since this one's snapshot was taken.
        var late = pay(UUID.randomUUID(), Map.of("customer", "eve", "cents", 500), null);
        var rivals = new ArrayDeque<>(List.of(late));
        String answer = repeating(connection -> {
            connection.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
            connection.createStatement().executeQuery("SELECT count(*) FROM payment");
            if (!rivals.isEmpty()) {
                transaction("shop", rivals.pop());
            }
            return late.with(connection);
        });
        System.out.println(answer);

        // The driver repeats nothing by itself: the effect counts its calls.
        var states = new ArrayList<String>();
        for (var state : List.of("22023", "40001", "40P01", "55P03", "55000", "P0001")) {
            try {
                transaction("shop", connection -> run(
                    connection, "fail:v1", UUID.randomUUID(), Map.of("sqlstate", state), "fail(jsonb)", null));
            } catch (SQLException error) {
                states.add(error.getSQLState());
            }
        }
        System.out.println("failed with " + String.join(" ", states));

        // A consumer. What it has not acknowledged is delivered again, so it acknowledges after the commit.
        var queue = new ArrayDeque<>(List.of(new Message(UUID.randomUUID(), 1, 50)));
        while (!queue.isEmpty()) {
            var message = queue.peek();
            try {
                var balance = transaction("unlucky-message", connection -> {
                    try (var statement = connection.prepareStatement("SELECT consume_once(?, ?::uuid, ?, ?)")) {
                        statement.setString(1, "billing");
                        statement.setString(2, message.id().toString());
                        statement.setLong(3, message.account());
                        statement.setLong(4, message.amount());
                        return single(statement.executeQuery()).getObject(1, Long.class);
                    }
                });
                queue.remove();
                System.out.println("acknowledged, " + (balance == null ? "applied before" : "balance " + balance));
            } catch (SQLException error) {
                if (!isLost(error)) {
                    throw error;
                }
                System.out.println("not acknowledged after " + describe(error));
            }
        }
    }
}
