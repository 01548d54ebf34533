package everlock;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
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
    void anImportKeepsItsLockWhileItMakesProgress() throws Exception {
        runRecipes("""
                var fake = new FakeEverlock();
                Consumer<String> step = minutes -> fake.advance(Duration.ofMinutes(Long.parseLong(minutes)));
                importAll(fake.client(), List.of("9", "9", "9"), step);
                assertTrue(assertThrows(LockLostException.class,
                        () -> importAll(fake.client(), List.of("9", "10"), step)).isTimeLimit());
                """, "void importAll");
    }

    @Test
    void theWorkerFreesTheLockOfTheScheduler() throws Exception {
        runRecipes("""
                Everlock locks = new FakeEverlock().client();
                var owners = new ArrayList<String>();
                enqueueExport(locks, (owner, token) -> owners.add(owner));
                assertThrows(ContendedException.class, () -> enqueueExport(locks, (owner, token) -> fail()));
                runExport(locks, owners.get(0), () -> { });
                assertFalse(locks.status("export").isLocked());
                """, "void enqueueExport");
    }

    @Test
    void theIntegrationTestPasses() throws Exception {
        runRecipes("busy();", "void busy");
    }

    /** Each step loses its lock. The first one returns, so the loop goes on. */
    @Test
    void aLostLockReplacesNeitherAnInterruptionNorAnException() throws Exception {
        try (var servers = new Servers(1)) {
            runRecipes("""
                    var locks = Everlock.builder().urls("%s").build();
                    var steps = new AtomicInteger();
                    var interrupted = assertThrows(InterruptedException.class, () -> work(locks, () -> {
                        assertTrue(steps.incrementAndGet() <= 2, "the loop has missed its interruption");
                        lose();
                        if (steps.get() == 2) {
                            Thread.currentThread().interrupt();
                            Thread.sleep(60_000);
                        }
                        return null;
                    }));
                    assertInstanceOf(LockLostException.class, interrupted.getSuppressed()[0]);

                    var failed = assertThrows(IllegalStateException.class, () -> work(locks, () -> {
                        assertEquals(3, steps.incrementAndGet(), "the loop has missed its exception");
                        return fail();
                    }));
                    assertInstanceOf(LockLostException.class, failed.getSuppressed()[0]);

                    var billing = assertThrows(IllegalStateException.class, () -> bill(locks));
                    assertInstanceOf(LockLostException.class, billing.getSuppressed()[0]);
                    """.formatted(servers.proxy().url()), List.of(Readme.block("void work("),
                    Readme.block("void bill").replace("System.out.println(\"billing\")", "fail()"), """
                    Object fail() { lose(); throw new IllegalStateException(); }
                    void lose() {
                        String script = "for _, key in ipairs(redis.call('KEYS', 'Evermind:*')) do "
                                + "redis.call('DEL', key) end";
                        var redis = new ProcessBuilder("redis-cli", "-u", "redis://%s", "EVAL", script, "0");
                        assertEquals(0, assertDoesNotThrow(() -> redis.start().waitFor()));
                    }""".formatted(servers.nodes.get(0).address())));
        }
    }

    private void runRecipes(String statements, String... blocks) throws Exception {
        var methods = new ArrayList<String>();
        for (String block : blocks) {
            methods.add(Readme.block(block).replace("\"everlock", "\"" + Servers.PROGRAM));
        }
        runRecipes(statements, methods);
    }

    private void runRecipes(String statements, List<String> methods) throws Exception {
        run("""
                import everlock.*; import java.time.*; import java.util.*; import java.util.concurrent.atomic.*;
                import java.util.concurrent.Callable; import java.util.function.*; import org.junit.jupiter.api.*;
                import static org.junit.jupiter.api.Assertions.*;
                class Recipes {
                    public static void main(String[] none) throws Exception { new Recipes().run(); }
                    void run() throws Exception { %s }
                    %s
                }""".formatted(statements, String.join("\n", methods)));
    }

    private String run(String source) throws Exception {
        return Servers.run(Servers.java(), Files.writeString(folder.resolve("Example.java"), source));
    }
}
