package everlock;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Runs the examples outside the package, as users do. {@link SpringBootCheck} runs those that need Spring Boot. */
@Execution(ExecutionMode.SAME_THREAD)
class ReadmeTest {
    @TempDir
    Path folder;

    @Test
    void theFirstExampleRuns() throws Exception {
        try (var servers = new Servers(1)) {
            String example = Readme.block("class Invoices").replace("http://127.0.0.1:8080", servers.proxy().url());
            assertTrue(run(example).startsWith("token "));
        }
    }

    @Test
    void theUnitTestPassesWithoutAServerOrAThread() throws Exception {
        runRecipes("""
                var threads = Thread.getAllStackTraces().keySet();
                theReportNeedsItsLock();
                Everlock locks = new FakeEverlock().client();
                assertEquals("free", describe(locks));
                nightly(locks, () -> bill(locks));
                assertEquals("done", describe(locks));
                assertEquals(threads, Thread.getAllStackTraces().keySet());
                List.of(new EverlockException("a"), new ContendedException("a"), new UnavailableException("a"),
                        new LockLostException("a")).forEach(error -> assertEquals("a", error.getMessage()));
                """, "void theReport", "void nightly(", "String describe", "void bill");
    }

    @Test
    void theIntegrationTestPasses() throws Exception {
        runRecipes("busy();", "void busy");
    }

    private void runRecipes(String statements, String... blocks) throws Exception {
        var methods = new StringBuilder();
        for (String block : blocks) {
            methods.append(Readme.block(block).replace("\"everlock", "\"" + Servers.PROGRAM));
        }
        run("""
                import everlock.*; import java.time.*; import java.util.*; import java.util.concurrent.atomic.*;
                import java.util.function.*; import org.junit.jupiter.api.*;
                import static org.junit.jupiter.api.Assertions.*;
                class Recipes {
                    public static void main(String[] none) throws Exception { new Recipes().run(); }
                    void run() throws Exception { %s }
                    %s
                }""".formatted(statements, methods));
    }

    private String run(String source) throws Exception {
        return Servers.run(Servers.java(), Files.writeString(folder.resolve("Example.java"), source));
    }
}
