package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Runs the examples outside the package, as users do. scripts/check-frameworks runs those that need Spring Boot. */
@Execution(ExecutionMode.SAME_THREAD)
class ReadmeTest {
    @TempDir
    Path folder;

    @InBothModes
    void theFirstExampleRuns(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            String example = Readme.withUrls(Readme.block("class Invoices"), servers.gateway(mode).builderSource());
            assertTrue(run(example).startsWith("token "));
        }
    }

    @Test
    void theProviderLogsTheClientIn() throws Exception {
        try (var servers = new Servers(0)) {
            var node = servers.redis();
            node.redis("ACL", "SETUSER", "locker", "on", ">token", "~*", "&*", "+@all");
            node.redis("ACL", "SETUSER", "default", "off");
            runRecipes("""
                    Everlock.builder().urls("redis://%s?init=test").credentials(credentials(() -> "token")).build()
                            .mutex("a").acquire(Duration.ofMinutes(1)).close();
                    """.formatted(node.address()), "Provider credentials");
        }
    }

    @Test
    void theUnitTestPassesWithoutAServerOrAThread() throws Exception {
        runRecipes("""
                var threads = Thread.getAllStackTraces().keySet();
                theReportNeedsItsLock();
                Everlock locks = new FakeEverlock().client();
                assertEquals("unknown", describe(locks));
                nightly(locks, () -> bill(locks));
                assertEquals("succeeded", describe(locks));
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

    @InBothModes
    void theReentrantLocksNeedOnlyGson(Mode mode) throws Exception {
        String gson = Path.of(Gson.class.getProtectionDomain().getCodeSource().getLocation().toURI()).toString();
        String plain = """
                import everlock.*; import java.util.concurrent.TimeUnit; import java.util.function.*;
                class Plain {
                    public static void main(String[] none) throws Exception {
                        var locks = %s.build();
                        var it = new Plain();
                        it.ship(locks, 7, token -> System.out.println(token == locks.getLock("order:7").token()));
                        System.out.println(it.read(locks, () -> "" + locks.getLock("catalog").isLocked()));
                        System.out.println(locks.getLock("order:7").isLocked());
                    }
                    %s %s %s
                }""";
        try (var servers = new Servers(1)) {
            Path source = Files.writeString(folder.resolve("Plain.java"), plain.formatted(
                    servers.gateway(mode).builderSource(), Readme.block("boolean ship"), Readme.block("String read"),
                    Readme.block("void bill")));
            assertEquals("true\nfalse\nfalse", Servers.run(Servers.java().subList(0, 3), "target/classes:" + gson,
                    mode.javaOptions(), source));
        }
    }

    /** In each step of the move and of the way back, two neighbouring versions run side by side. */
    @InBothModes
    void eachVersionOfAFleetExcludesItsNeighbours(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            runRecipes("""
                    var config = new org.redisson.config.Config();
                    config.useSingleServer().setAddress("redis://%s").setTimeout(30_000);
                    RedissonClient redisson = org.redisson.Redisson.create(config);
                    var locks = %s.build();
                    List<Consumer<Runnable>> versions = List.of(work -> under(redisson.getLock("a"), work),
                            work -> underBoth(redisson, locks, "a", work), work -> under(locks.getLock("a"), work));
                    try {
                        for (int first = 0; first < 3; first++) {
                            for (int second = 0; second < 3; second++) {
                                boolean skips = Math.abs(first - second) == 2;
                                assertEquals(skips, overlap(versions.get(first), versions.get(second), skips));
                            }
                        }
                    } finally {
                        redisson.shutdown();
                    }
                    """.formatted(servers.nodes.get(0).address(), servers.gateway(mode).builderSource()),
                    List.of(Readme.block("void underBoth"), Readme.block("void bill"), """
                    void under(java.util.concurrent.locks.Lock lock, Runnable work) {
                        lock.lock();
                        work.run();
                        lock.unlock();
                    }
                    boolean overlap(Consumer<Runnable> first, Consumer<Runnable> second, boolean isExpected)
                            throws Exception {
                        var entered = new CountDownLatch(1);
                        var overlaps = new AtomicBoolean();
                        var rival = new FutureTask<>(() -> second.accept(entered::countDown), null);
                        first.accept(() -> {
                            new Thread(rival).start();
                            long wait = isExpected ? 60_000 : 300;
                            overlaps.set(assertDoesNotThrow(() -> entered.await(wait, TimeUnit.MILLISECONDS)));
                        });
                        rival.get();
                        return overlaps.get();
                    }"""));
        }
    }

    @InBothModes
    void eachEventIsASpanOfTheCallersTrace(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var dead = servers.gateway(mode);
            dead.kill();
            runRecipes("""
                    var exporter = io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter.create();
                    Tracer tracer = io.opentelemetry.sdk.trace.SdkTracerProvider.builder().addSpanProcessor(
                            io.opentelemetry.sdk.trace.export.SimpleSpanProcessor.create(exporter)).build().get("a");
                    Everlock locks = %s.onEvent(traceLocks(tracer)).build();
                    Span request = tracer.spanBuilder("request").startSpan();
                    request.makeCurrent();

                    Held first = locks.mutex("a").note("web-1").acquire();
                    assertTrue(locks.mutex("a").tryAcquire(Duration.ofMillis(100)).isEmpty());
                    first.close();
                    Held second = locks.mutex("b").timeLimit(Duration.ofSeconds(1)).acquire();
                    while (second.isValid()) {
                        Thread.sleep(20);
                    }
                    Everlock cutOff = %s.onEvent(traceLocks(tracer)).build();
                    assertThrows(UnavailableException.class, cutOff.mutex("c")::tryAcquire);

                    var spans = exporter.getFinishedSpanItems();
                    String one = ", lock.token=" + first.token() + "}", two = ", lock.token=" + second.token() + "}";
                    assertEquals(List.of("lock wait UNSET {lock.name=a, lock.outcome=acquired" + one,
                            "lock wait UNSET {lock.holder=web-1, lock.name=a, lock.outcome=refused, "
                                    + "lock.reason=contended}",
                            "lock hold UNSET {lock.name=a, lock.outcome=released" + one,
                            "lock wait UNSET {lock.name=b, lock.outcome=acquired" + two,
                            "lock hold ERROR {lock.name=b, lock.outcome=lost" + two,
                            "lock wait ERROR {lock.name=c, lock.outcome=refused, lock.reason=unavailable}"),
                            spans.stream().map(span -> {
                                var fields = new TreeMap<String, Object>();
                                span.getAttributes().forEach((key, value) -> fields.put(key.getKey(), value));
                                return span.getName() + " " + span.getStatus().getStatusCode() + " " + fields;
                            }).toList());
                    spans.forEach(span -> assertEquals(request.getSpanContext(), span.getParentSpanContext()));
                    spans.subList(1, 3).forEach(it ->
                            assertTrue(it.getEndEpochNanos() - it.getStartEpochNanos() > 5e7));
                    """.formatted(servers.gateway(mode).builderSource(), dead.builderSource()), "LockHook traceLocks");
        }
    }

    @Test
    void theIntegrationTestPasses() throws Exception {
        runRecipes("busy();", "void busy");
    }

    /** Each step loses its lock. The first one returns, so the loop goes on. */
    @InBothModes
    void aLostLockReplacesNeitherAnInterruptionNorAnException(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            runRecipes("""
                    var locks = %s.build();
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
                    """.formatted(servers.gateway(mode).builderSource()), List.of(Readme.block("void work("),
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
            methods.add(Readme.block(block));
        }
        runRecipes(statements, methods);
    }

    private void runRecipes(String statements, List<String> methods) throws Exception {
        run("""
                import everlock.*; import java.time.*; import java.util.*; import java.util.concurrent.atomic.*;
                import java.util.concurrent.*; import java.util.function.*; import org.junit.jupiter.api.*;
                import org.redisson.api.RLock; import org.redisson.api.RedissonClient;
                import io.opentelemetry.api.trace.*;
                import static org.junit.jupiter.api.Assertions.*;
                class Recipes {
                    public static void main(String[] none) throws Exception { new Recipes().run(); }
                    void run() throws Exception { %s }
                    %s
                }""".formatted(statements, String.join("\n", methods)));
    }

    private String run(String source) throws Exception {
        Path file = Files.writeString(folder.resolve("Example.java"), source);
        return Servers.run(Servers.java(), Mode.DIRECT.javaOptions(), file);
    }
}
