import java.sql.DriverManager;
import java.util.Map;

/** Uses the outbox of docs/java.md without a transaction, with a rollback, and with a commit. */
public class SignUp {
    public static void main(String[] args) throws Exception {
        try (var connection = DriverManager.getConnection(args[0])) {
            try {
                Outbox.send(connection, "mail", "welcome", Map.of("name", "no transaction"));
                throw new AssertionError("sent without a transaction");
            } catch (IllegalStateException expected) {
                connection.setAutoCommit(false);
            }

            Outbox.send(connection, "mail", "welcome", Map.of("name", "rolled back"));
            connection.rollback();

            Outbox.send(connection, "mail", "welcome", Map.of("name", "Zo\u00eb"));
            connection.commit();
        }
    }
}
