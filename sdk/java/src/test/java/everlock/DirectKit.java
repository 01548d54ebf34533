package everlock;

import static everlock.Servers.PATIENCE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.direct.Settings;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.function.Executable;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;

/** What the tests of clients with Redis URLs share. */
final class DirectKit {
    static final Path LIBRARY =
            Path.of(Servers.PROGRAM).resolveSibling(System.mapLibraryName("everlock_java")).toAbsolutePath();
    /** A lock with this lease outlasts each test, so only a release frees it. */
    static final Duration LONG = Duration.ofMinutes(5);
    /** Each password has it, and no message may. */
    static final String SECRET = "s3cret";

    private DirectKit() {
    }

    /** No server is slower than its timeout, even on a busy machine. */
    static Everlock.Builder builder(String... urls) {
        return Everlock.builder().urls(urls).nativeLibrary(LIBRARY).nodeTimeout(Duration.ofSeconds(10));
    }

    static Everlock client(String... urls) {
        return builder(urls).build();
    }

    /** A client can use an empty server with this URL at once. */
    static String url(Servers.Server server) {
        return "redis://" + server.address() + "?init=test";
    }

    /** The client of a Spring Boot application with these properties under {@code everlock}. */
    static Everlock boot(String... properties) {
        return boot(new AnnotationConfigApplicationContext(), properties);
    }

    static Everlock boot(AnnotationConfigApplicationContext context, String... properties) {
        Map<String, Object> values =
                new HashMap<>(Map.of("everlock.native-library", LIBRARY.toString(), "everlock.node-timeout", "10s"));
        for (String property : properties) {
            values.put("everlock." + property.split("=", 2)[0], property.split("=", 2)[1]);
        }
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", values));
        context.register(EverlockAutoConfiguration.class);
        context.refresh();
        return context.getBean(Everlock.class);
    }

    static boolean isFree(Everlock client, String name) throws InterruptedException {
        try (Held held = client.mutex(name).tryAcquire().orElse(null)) {
            return held != null;
        }
    }

    /** Each of the two is refused while the other has the lock, and the tokens rise. It closes both. */
    static void assertExclude(Everlock one, Everlock other) throws InterruptedException {
        try (one; other) {
            assertTrue(turn(one, other) < turn(other, one));
        }
    }

    private static long turn(Everlock holder, Everlock rival) throws InterruptedException {
        try (Held held = holder.mutex("job").acquire(PATIENCE)) {
            assertFalse(isFree(rival, "job"));
            return held.token();
        }
    }

    /** The exception or one of its causes has the pattern, and none has the secret. */
    static void assertRefused(Class<? extends Exception> type, String pattern, Executable action) {
        var report = new StringWriter();
        assertThrows(type, action).printStackTrace(new PrintWriter(report));
        String text = report.toString();
        assertTrue(text.matches("(?s).*(" + pattern + ").*") && !text.contains(SECRET), text);
    }

    /** Another JVM, with the system property that names the library. */
    static final class Child {
        final Process process;
        private final List<String> lines = new CopyOnWriteArrayList<>();
        private final Thread reader;

        Child(Servers servers, List<String> options, Class<?> main, Object... arguments) throws IOException {
            process = servers.spawn(Servers.command(Servers.java(), "-XX:+UseSerialGC",
                    "-D" + Settings.LIBRARY_PROPERTY + "=" + LIBRARY, options, main.getName(), List.of(arguments))
                    .redirectErrorStream(true));
            reader = Thread.ofPlatform().daemon().start(() -> process.inputReader().lines().forEach(lines::add));
        }

        /** Waits for a line with this start, and returns its rest. */
        String says(String start) throws Exception {
            Servers.eventually("the child says " + start,
                    () -> !reader.isAlive() || lines.stream().anyMatch(line -> line.startsWith(start)));
            return lines.stream().filter(line -> line.startsWith(start)).findFirst()
                    .orElseThrow(() -> new AssertionError(String.join("\n", lines))).substring(start.length());
        }

        /** Sends a line to its standard input. */
        void tell() throws IOException {
            process.outputWriter().append('\n').flush();
        }

        void ends() throws InterruptedException {
            boolean hasEnded = process.waitFor(3 * PATIENCE.toSeconds(), TimeUnit.SECONDS) && reader.join(PATIENCE);
            assertTrue(hasEnded, String.join("\n", lines));
            assertEquals(0, process.exitValue(), String.join("\n", lines));
        }
    }
}
