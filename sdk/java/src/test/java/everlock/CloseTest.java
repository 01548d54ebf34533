package everlock;

import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** What {@link Everlock#close} does to the locks of its client. */
class CloseTest {
    private static final Logger LOGGER = Logger.getLogger("everlock");
    private static final String WARNING = ".*the client is closed, but this lock is still held.*";

    /** The names of this test's locks begin with it, since all tests share the logger. */
    private final String own = UUID.randomUUID().toString();
    private final List<String> warnings = new CopyOnWriteArrayList<>();
    private final Handler handler = new Handler() {
        @Override
        public void publish(LogRecord line) {
            if (line.getMessage().contains(own) && line.getMessage().matches(WARNING)) {
                warnings.add(line.getMessage().split("\"")[1].substring(own.length()));
            }
        }

        @Override
        public void flush() {
        }

        @Override
        public void close() {
        }
    };

    @BeforeEach
    void listen() {
        LOGGER.addHandler(handler);
    }

    @AfterEach
    void stopListening() {
        LOGGER.removeHandler(handler);
    }

    @InBothModes
    void itWarnsOnceOfEachHeldLock(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            closeWithLocks(servers.gateway(mode).client());
        }
    }

    @Test
    void theDoubleWarnsToo() throws Exception {
        closeWithLocks(new FakeEverlock().client());
    }

    private void closeWithLocks(Everlock locks) throws Exception {
        locks.mutex(own + "released").minHold(Duration.ofHours(1)).acquire().close();
        var held = List.of(locks.mutex(own + "mutex").acquire(), locks.readLock(own + "reader").acquire(),
                locks.semaphore(own + "permit", 2).acquire());
        var reentrant = locks.mutex(own + "reentrant").asLock();
        reentrant.lock();
        var provider = new EverlockLockProvider(locks);
        var job = provider.lock(new LockConfiguration(Instant.now(), own + "job", Duration.ofHours(1), Duration.ZERO));
        provider.close();
        assertEquals(List.of(), warnings);
        locks.close();
        locks.close();
        assertLinesMatch(List.of("mutex", "permit", "reader", "reentrant"), warnings.stream().sorted().toList());
        held.forEach(Held::close);
        reentrant.unlock();
        job.orElseThrow().unlock();
    }

    @InBothModes
    void aHeldLockIsRenewedUntilItsRelease(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Everlock locks = gateway.client();
            Lock rival = gateway.client().mutex(own);
            Held held = locks.mutex(own).lease(Duration.ofSeconds(20)).acquire();
            locks.close();
            Thread.sleep(21_000);
            assertTrue(held.isValid() && rival.tryAcquire().isEmpty());
            held.close();
            rival.tryAcquire().orElseThrow().close();
        }
    }

    @InBothModes
    void aWaitGoesOnAndItsLockGetsTheWarning(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Everlock locks = gateway.client();
            Held rival = gateway.client().mutex(own + "awaited").acquire();
            var waiting = Servers.inThread(() -> locks.mutex(own + "awaited").fifo().acquire());
            eventually("it waits", () -> locks.status(own + "awaited").queueLength() == 1);
            locks.close();
            rival.close();
            waiting.get().close();
            locks.mutex(own + "later").acquire().close();
            assertEquals(List.of("awaited"), warnings);
        }
    }

    @Test
    void aClosedClientInSteadyUseKeepsItsConnections() throws Exception {
        var relay = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        Set<InetSocketAddress> connections = ConcurrentHashMap.newKeySet();
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            relay.createContext("/", exchange -> Servers.inThread(() -> {
                connections.add(exchange.getRemoteAddress());
                try (exchange) {
                    String request = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
                    String answer = proxy.post(exchange.getRequestURI().getPath().split("/")[2], request);
                    exchange.sendResponseHeaders(200, 0);
                    exchange.getResponseBody().write(answer.getBytes(StandardCharsets.UTF_8));
                }
                return null;
            }));
            relay.start();
            Everlock locks = Everlock.builder().urls("http://127.0.0.1:" + relay.getAddress().getPort()).build();
            locks.close();
            for (int i = 0; i < 20; i++) {
                locks.mutex(own).acquire().close();
            }
            assertTrue(connections.size() < 10, connections.toString());
        } finally {
            relay.stop(0);
        }
    }
}
