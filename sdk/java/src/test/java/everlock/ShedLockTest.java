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
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.support.Utils;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;

class ShedLockTest {
    private static LockConfiguration job(long mostSeconds, long leastSeconds) {
        Duration most = Duration.ofSeconds(mostSeconds);
        return new LockConfiguration(Instant.now(), "job", most, Duration.ofSeconds(leastSeconds));
    }

    static List<Arguments> faults() {
        return Mode.with("early outage", "outage", "restart");
    }

    /** ShedLock extends the lock after 15 s, so within each of these faults but the first. */
    @ParameterizedTest
    @MethodSource("faults")
    void aRunningJobKeepsItsLock(Mode mode, String fault) throws Exception {
        var timer = Executors.newSingleThreadScheduledExecutor();
        try (var servers = new Servers(1, "--max-lease=15s")) {
            var gateway = servers.gateway(mode);
            var other = servers.gateway(mode);
            var rival = new EverlockLockProvider(other.client());
            var provider = new KeepAliveLockProvider(new EverlockLockProvider(gateway.client()), timer);
            SimpleLock lock = provider.lock(job(30, 0)).orElseThrow();
            Moment end = Moment.now().plus(35_000);
            Thread.sleep(fault.equals("early outage") ? 0 : 6_000);
            if (fault.equals("restart")) {
                servers.nodes.get(0).restart();
            } else {
                gateway.kill();
                Thread.sleep(12_000);
                gateway.restart();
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
    @InBothModes
    void aRunningJobOutlivesASlowRestartFromTheAppendOnlyFile(Mode mode) throws Exception {
        var timer = Executors.newSingleThreadScheduledExecutor();
        try (var servers = new Servers(1, "--max-lease=15s")) {
            var node = servers.nodes.get(0);
            node.redis("CONFIG", "SET", "appendonly", "yes");
            eventually("the file exists", () -> node.redis("INFO").contains("aof_rewrite_in_progress:0"));
            Lock rival = servers.gateway(mode).client().mutex("job");
            var provider = new KeepAliveLockProvider(new EverlockLockProvider(servers.gateway(mode).client()), timer);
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

    @InBothModes
    void aLockThatWasForgottenAfterItsValidityIsNotTakenAgain(Mode mode) throws Exception {
        try (var servers = new Servers(1, "--max-lease=5s")) {
            var gateway = servers.gateway(mode);
            var provider = new EverlockLockProvider(gateway.client());
            provider.lock(job(8, 0)).orElseThrow().unlock();
            SimpleLock lock = provider.lock(job(3_600, 0)).orElseThrow();
            Lock other = servers.gateway(mode).client().mutex("other");
            gateway.kill();
            Thread.sleep(5_000);
            servers.nodes.get(0).restart();
            eventually("the pause begins", () -> servers.nodes.get(0).redis("EXISTS", "everlock~marker").equals("1"));
            gateway.restart();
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

    @InBothModes
    void anUnlockInAnOutageIsRepeated(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            SimpleLock lock = new EverlockLockProvider(gateway.client()).lock(job(3_600, 0)).orElseThrow();
            assertEquals(Utils.getHostname() + " pid " + ProcessHandle.current().pid(),
                    Json.text(gateway.ask("status", "job"), "note"));
            gateway.kill();
            lock.unlock();
            gateway.restart();
            eventually("the job can run again", () -> !Json.flag(gateway.ask("status", "job"), "locked"));
        }
    }

    /** pom.xml copies these libraries. */
    static List<Arguments> oldVersions() {
        return Mode.with("4.48.0", "5.16.0", "6.3.1");
    }

    @ParameterizedTest
    @MethodSource("oldVersions")
    void oldLibrariesWork(Mode mode, String version) throws Exception {
        try (var servers = new Servers(1)) {
            String path = "target/classes:target/test-classes:target/old/gson-2.9.1.jar:target/old/shedlock-core-"
                    + version + ".jar";
            String url = servers.gateway(mode).url();
            String useless = mode == Mode.PROXY ? url + "/none" : "redis://" + servers.new Server().address();
            assertEquals("2 [1, 2] skipped", Servers.run(Servers.java(), mode.javaOptions(), "-cp", path,
                    getClass().getName(), url, useless));
        }
    }

    public static void main(String[] urls) throws InterruptedException {
        Everlock locks = Clients.builder(urls[0]).build();
        System.out.print(locks.mutex("a", "b").acquire().tokens().size() + " ");
        System.out.print(locks.semaphore("c", 2).take(2).acquire().permits());
        SimpleLock lock = new EverlockLockProvider(locks).lock(job(60, 0)).orElseThrow();
        lock.extend(Duration.ofHours(1), Duration.ZERO).orElseThrow().unlock();
        try {
            new EverlockLockProvider(Clients.builder(urls[1]).build()).lock(job(60, 0));
        } catch (LockException e) {
            System.out.print(" skipped");
        }
    }

    @InBothModes
    void theLockFollowsBothTimes(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Callable<Double> hours = () -> Json.number(gateway.ask("status", "job"), "remaining") / 3_600_000.0;
            Everlock locks = gateway.client();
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
            gateway.kill();
            assertThrows(LockException.class, () -> provider.lock(job(60, 0)));
            locks.close();
        }
    }
}
