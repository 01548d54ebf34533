package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonParser;
import com.sun.net.httpserver.HttpServer;
import everlock.internal.Json;
import everlock.internal.Moment;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.support.Utils;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class ShedLockTest {
    private static LockConfiguration job(long mostSeconds, long leastSeconds) {
        Duration most = Duration.ofSeconds(mostSeconds);
        return new LockConfiguration(Instant.now(), "job", most, Duration.ofSeconds(leastSeconds));
    }

    /** ShedLock extends the lock after 15 s, so within each of these faults but the first. */
    @ParameterizedTest
    @ValueSource(strings = {"early outage", "outage", "restart"})
    void aRunningJobKeepsItsLock(String fault) throws Exception {
        var timer = Executors.newSingleThreadScheduledExecutor();
        try (var servers = new Servers(1, "--max-lease=15s")) {
            var proxy = servers.proxy();
            var other = servers.proxy();
            var rival = new EverlockLockProvider(other.client());
            var provider = new KeepAliveLockProvider(new EverlockLockProvider(proxy.client()), timer);
            SimpleLock lock = provider.lock(job(30, 0)).orElseThrow();
            Moment end = Moment.now().plus(35_000);
            Thread.sleep(fault.equals("early outage") ? 0 : 6_000);
            if (fault.equals("restart")) {
                servers.nodes.get(0).restart();
            } else {
                proxy.kill();
                Thread.sleep(12_000);
                proxy.restart();
            }
            Thread.sleep(end.left());
            assertTrue(rival.lock(job(30, 0)).isEmpty());
            long rest = Json.number(other.ask("status", "job"), "remaining");
            assertTrue(15_000 < rest && rest <= 31_000, "the minimum is stored: " + rest);
            lock.unlock();
            rival.lock(job(30, 0)).orElseThrow().unlock();
        } finally {
            timer.shutdownNow();
        }
    }

    /** The validity ends in the outage, and the stored 30 s end in the pause that follows. */
    @Test
    void aRunningJobOutlivesASlowRestartFromTheAppendOnlyFile() throws Exception {
        var timer = Executors.newSingleThreadScheduledExecutor();
        try (var servers = new Servers(1, "--max-lease=15s")) {
            var node = servers.nodes.get(0);
            node.redis("CONFIG", "SET", "appendonly", "yes");
            eventually("the file exists", () -> node.redis("INFO").contains("aof_rewrite_in_progress:0"));
            Lock rival = servers.proxy().client().mutex("job");
            var provider = new KeepAliveLockProvider(new EverlockLockProvider(servers.proxy().client()), timer);
            SimpleLock lock = provider.lock(job(30, 0)).orElseThrow();
            Thread.sleep(5_000);
            node.kill();
            Thread.sleep(12_000);
            node.restartWith("--appendonly", "yes");
            assertTrue(rival.tryAcquire(Duration.ofSeconds(27)).isEmpty(), "the rival has the lock during the job");
            lock.unlock();
            rival.tryAcquire().orElseThrow().close();
        } finally {
            timer.shutdownNow();
        }
    }

    @Test
    void aLockThatWasForgottenAfterItsValidityIsNotTakenAgain() throws Exception {
        try (var servers = new Servers(1, "--max-lease=5s")) {
            var proxy = servers.proxy();
            var provider = new EverlockLockProvider(proxy.client());
            provider.lock(job(8, 0)).orElseThrow().unlock();
            SimpleLock lock = provider.lock(job(3_600, 0)).orElseThrow();
            Lock other = servers.proxy().client().mutex("other");
            proxy.kill();
            Thread.sleep(5_000);
            servers.nodes.get(0).restart();
            eventually("the pause begins", () -> servers.nodes.get(0).redis("EXISTS", "everlock~marker").equals("1"));
            proxy.restart();
            other.acquire().close();
            assertTrue(lock.extend(PATIENCE, Duration.ZERO).isEmpty());
            provider.lock(job(60, 0)).orElseThrow().unlock();
        }
    }

    /** Without the limit, a job with a lease of 10 s renews its lock every 2 s. */
    @ParameterizedTest
    @CsvSource({"200, 8, 40", "1, 8, 80", "0, 1, 4", "-5, 1, 4", "soon, 1, 4"})
    void aJobFollowsRenewWithin(String value, int least, int most) throws Exception {
        var relay = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        var renewals = new AtomicInteger();
        try (var servers = new Servers(1, "--max-lease=10s")) {
            var proxy = servers.proxy();
            relay.createContext("/", exchange -> Servers.inThread(() -> {
                String operation = exchange.getRequestURI().getPath().split("/")[2];
                renewals.addAndGet(operation.equals("extend") ? 1 : 0);
                try (exchange) {
                    String request = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
                    var answer = Json.parse(proxy.post(operation, request));
                    answer.add("renewWithin", JsonParser.parseString(value));
                    exchange.sendResponseHeaders(200, 0);
                    exchange.getResponseBody().write(answer.toString().getBytes(UTF_8));
                }
                return null;
            }));
            relay.start();
            Everlock locks = Everlock.builder().urls("http://127.0.0.1:" + relay.getAddress().getPort()).build();
            SimpleLock lock = new EverlockLockProvider(locks).lock(job(60, 0)).orElseThrow();
            Thread.sleep(6_000);
            lock.unlock();
            assertTrue(least <= renewals.get() && renewals.get() <= most, renewals + " renewals");
        } finally {
            relay.stop(0);
        }
    }

    @Test
    void anUnlockInAnOutageIsRepeated() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            SimpleLock lock = new EverlockLockProvider(proxy.client()).lock(job(3_600, 0)).orElseThrow();
            assertEquals(Utils.getHostname() + " pid " + ProcessHandle.current().pid(),
                    Json.text(proxy.ask("status", "job"), "note"));
            proxy.kill();
            lock.unlock();
            proxy.restart();
            eventually("the job can run again", () -> !Json.flag(proxy.ask("status", "job"), "locked"));
        }
    }

    /** pom.xml copies these libraries. */
    @ParameterizedTest
    @ValueSource(strings = {"4.48.0", "5.16.0", "6.3.1"})
    void oldLibrariesWork(String version) throws Exception {
        try (var servers = new Servers(1)) {
            String path = "target/classes:target/test-classes:target/old/gson-2.9.1.jar:target/old/shedlock-core-"
                    + version + ".jar";
            String url = servers.proxy().url();
            assertEquals("2 [1, 2] skipped", Servers.run(Servers.java(), "-cp", path, getClass().getName(), url));
        }
    }

    public static void main(String[] urls) throws InterruptedException {
        Everlock locks = Everlock.builder().urls(urls).build();
        System.out.print(locks.mutex("a", "b").acquire().tokens().size() + " ");
        System.out.print(locks.semaphore("c", 2).take(2).acquire().permits());
        SimpleLock lock = new EverlockLockProvider(locks).lock(job(60, 0)).orElseThrow();
        lock.extend(Duration.ofHours(1), Duration.ZERO).orElseThrow().unlock();
        try {
            new EverlockLockProvider(Everlock.builder().urls(urls[0] + "/none").build()).lock(job(60, 0));
        } catch (LockException e) {
            System.out.print(" skipped");
        }
    }

    @Test
    void theLockFollowsBothTimes() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            Callable<Double> hours = () -> Json.number(proxy.ask("status", "job"), "remaining") / 3_600_000.0;
            Everlock locks = proxy.client();
            var provider = new EverlockLockProvider(locks);
            provider.lock(job(3_600, 0)).orElseThrow().unlock();
            SimpleLock overrun = provider.lock(job(12, 0)).orElseThrow();
            eventually("it ends after lockAtMostFor", () -> hours.call() == 0);
            SimpleLock lock = provider.lock(job(3_600, 0)).orElseThrow();
            assertTrue(overrun.extend(PATIENCE, Duration.ZERO).isEmpty());
            assertEquals(1, hours.call(), 0.1);
            lock = lock.extend(Duration.ofHours(5), Duration.ofHours(2)).orElseThrow();
            assertEquals(5, hours.call(), 0.1);
            lock.unlock();
            assertEquals(2, hours.call(), 0.1);
            assertTrue(provider.lock(job(60, 0)).isEmpty());
            proxy.kill();
            assertThrows(LockException.class, () -> provider.lock(job(60, 0)));
            locks.close();
        }
    }
}
