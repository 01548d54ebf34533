package application;

import everlock.Everlock;
import everlock.Held;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.stream.Stream;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Takes a lock after each start. Until it has started as often as the property `starts` says, it changes a file. */
@SpringBootApplication
class Application {
    public static void main(String[] arguments) throws IOException, InterruptedException {
        var context = SpringApplication.run(Application.class, arguments);
        // Only a system property outlives the class loader.
        int start = Integer.getInteger("start", 0) + 1;
        System.setProperty("start", String.valueOf(start));
        try (Held held = context.getBean(Everlock.class).mutex("boot").acquire(Duration.ofMinutes(1))) {
            System.out.println("token " + held.token());
        }
        System.out.println("start " + start + " with " + Everlock.class.getClassLoader().getClass().getSimpleName()
                + ", libraries: " + libraries());
        if (start >= Integer.getInteger("starts", 1)) {
            System.exit(SpringApplication.exit(context));
        }
        // The thread keeps the JVM alive, as a web server would. The watcher of devtools may miss the first change.
        Thread.ofPlatform().daemon(false).start(() -> {
            try {
                for (int change = 0; Integer.getInteger("start") == start; change++) {
                    if (context.isRunning()) {
                        Files.writeString(Path.of("target/classes/change"), start + " " + change);
                    }
                    Thread.sleep(3_000);
                }
            } catch (IOException | InterruptedException e) {
                throw new IllegalStateException(e);
            }
        });
    }

    /** Each copy of the library has one mapping with code. */
    private static long libraries() throws IOException {
        try (Stream<String> mappings = Files.lines(Path.of("/proc/self/maps"))) {
            return mappings.filter(line -> line.contains(" r-xp ") && line.contains("libeverlock_java.so")).count();
        }
    }
}
