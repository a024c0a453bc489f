import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.*;
import java.sql.DriverManager;

/** Takes the place of `Mail` in docs/java.md. Its steps have effects, and its jobs wait for a file. */
public class Mail {
    static void handle(JsonNode message) throws Exception {
        String content = message.get("content").asText();
        if (!message.has("saga")) {
            System.out.println("started");
            while (!Files.exists(Path.of(content))) Thread.sleep(20);
            return;
        }

        try (var connection = DriverManager.getConnection(System.getenv("DATABASE"))) {
            Step.run(connection, message, () -> {
                try (var insert = connection.prepareStatement("INSERT INTO effects VALUES (?)")) {
                    insert.setString(1, message.get("saga").get("phase").asText());
                    insert.executeUpdate();
                }
                if (content.equals("refuse")) throw new Step.Rejected("sold out");
                if (content.equals("fail")) throw new IllegalStateException();
            });
        }
    }
}
