package everlock;

import static java.util.concurrent.TimeUnit.MINUTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Json;
import everlock.internal.http.Backlog;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/** An application with its client in a static field. {@link Container} calls its methods by their names. */
final class DeployedApplication {
    private static final String URL = System.getProperty("url");
    private static final String NAME = UUID.randomUUID().toString();
    private static final Duration HOUR = Duration.ofHours(1);
    private static final InheritableThreadLocal<Object> CONTEXT = new InheritableThreadLocal<>();
    private static final CompletableFuture<List<Object>> CONTEXT_OF_ACTION = new CompletableFuture<>();
    private static Everlock locks;
    private static Held held;

    private DeployedApplication() {
    }

    private static Lock connect() {
        locks = Clients.builder(URL).build();
        return locks.mutex(NAME);
    }

    static void unused() {
        connect();
        locks.close();
    }

    static void released() throws Exception {
        var lock = connect().asLock();
        lock.lock();
        lock.unlock();
        locks.close();
    }

    static void releasedAfterClose() throws Exception {
        held = connect().acquire();
        locks.close();
        held.close();
    }

    static void lostAfterClose() throws Exception {
        held = connect().lease(Duration.ofSeconds(3)).maxHold(Duration.ofMillis(100)).acquire();
        var lost = new CompletableFuture<Boolean>();
        held.onLost(() -> lost.complete(true));
        locks.close();
        lost.get(1, MINUTES);
    }

    static void usedAgain() throws Exception {
        Lock lock = connect();
        locks.close();
        lock.acquire().close();
        assertFalse(locks.status(NAME).isLocked());
    }

    static void interrupted() throws Exception {
        Lock lock = connect().fifo();
        held = lock.acquire();
        for (int i = 0; i < 40; i++) {
            var waiting = new FutureTask<Held>(lock::acquire);
            var thread = new Thread(waiting);
            thread.start();
            Thread.sleep(i / 4);
            while (i == 0 && locks.status(NAME).queueLength() == 0) {
                Thread.sleep(20);
            }
            thread.interrupt();
            Throwable end = assertThrows(ExecutionException.class, waiting::get).getCause();
            assertInstanceOf(InterruptedException.class, end);
        }
        held.close();
        locks.close();
    }

    /** The first address is silent, so the client replaces its HTTP client. */
    static void timedOut() throws Exception {
        try (var silent = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"))) {
            locks = Everlock.builder().urls("http://127.0.0.1:" + silent.getLocalPort(), URL).build();
            List<String> first = selectors();
            locks.mutex(NAME).acquire().close();
            assertNotEquals(first, selectors());
            locks.close();
        }
    }

    /** A release that has failed is repeated in the background. */
    static void repeatedRelease() {
        connect();
        var requests = locks.service() instanceof DirectService direct ? direct.requests() : locks.service();
        var backlog = new Backlog(((RequestService) requests).transport());
        locks.close();
        backlog.add(Json.parse("{\"key\":\"" + NAME + "\",\"uuid\":\"gone\"}"), HOUR.toMillis());
    }

    /** Only the provider is closed. */
    static void provider() {
        connect();
        try (var provider = new EverlockLockProvider(locks)) {
            provider.lock(job()).orElseThrow().unlock();
        }
    }

    static void jobEndsAfterClose() {
        connect();
        SimpleLock running;
        try (var provider = new EverlockLockProvider(locks)) {
            running = provider.lock(job()).orElseThrow();
        }
        running.extend(HOUR, Duration.ZERO).orElseThrow().unlock();
    }

    static void jobIsNeverUnlocked() {
        connect();
        var job = new LockConfiguration(Instant.now(), NAME, Duration.ofSeconds(4), Duration.ZERO);
        new EverlockLockProvider(locks).lock(job).orElseThrow();
        locks.close();
    }

    /** The double needs neither a release nor {@code close}. */
    static void fake() throws Exception {
        locks = new FakeEverlock().client();
        held = locks.mutex("a").acquire();
        locks.mutex("b").asLock().lock();
        new EverlockLockProvider(locks).lock(job()).orElseThrow();
    }

    static void start() throws Exception {
        CONTEXT.set(new DeployedApplication());
        held = connect().acquire();
        held.onLost(() -> CONTEXT_OF_ACTION.complete(
                List.of(Thread.currentThread().getContextClassLoader(), loaderOf(CONTEXT.get()))));
        CONTEXT.remove();
    }

    static void stop() {
        held.close();
        locks.close();
    }

    /** The action has the context of its own application. */
    static void loseTheLock() throws Exception {
        assertTrue(held.isValid());
        var revoke = HttpRequest.newBuilder(URI.create(System.getProperty("operator") + "/lock/revoke"))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString("{\"key\":\"" + NAME + "\"}")).build();
        assertEquals(200, HttpClient.newHttpClient().send(revoke, HttpResponse.BodyHandlers.discarding()).statusCode());
        ClassLoader own = DeployedApplication.class.getClassLoader();
        assertEquals(List.of(own, own), CONTEXT_OF_ACTION.get(1, MINUTES));
    }

    private static Object loaderOf(Object value) {
        return value == null ? "no value" : value.getClass().getClassLoader();
    }

    private static LockConfiguration job() {
        return new LockConfiguration(Instant.now(), NAME, HOUR, Duration.ZERO);
    }

    private static List<String> selectors() {
        return Thread.getAllStackTraces().keySet().stream().map(Thread::getName)
                .filter(name -> name.endsWith("SelectorManager")).sorted().toList();
    }
}
