package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.PATIENCE;
import static everlock.Servers.inThread;
import static everlock.Servers.together;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import com.sun.net.httpserver.HttpServer;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.http.HttpTransport;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class ClientTest {
    @InBothModes
    void fiftyTakeTurnsThroughTwoGatewaysWithADeadNode(Mode mode) throws Exception {
        try (var servers = new Servers(3)) {
            var clients = List.of(servers.gateway(mode).client(), servers.gateway(mode).client());
            servers.nodes.get(0).kill();
            var turns = new AtomicInteger();
            var last = new AtomicLong();
            together(50, () -> {
                try (Held held = clients.get(turns.incrementAndGet() % 2).mutex("turns").acquire()) {
                    assertTrue(last.getAndSet(held.token()) < held.token());
                    Thread.sleep(1);
                    assertEquals(held.token(), last.get());
                }
                return null;
            });
        }
    }

    @Test
    void anAcquireThatArrivesAfterItsFirstReleasesLeavesNothing() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            var request = new JsonObject();
            request.addProperty("key", "a");
            request.addProperty("uuid", "late");
            request.addProperty("lease", 300_000);
            proxy.client().releases().undo(request);
            Thread.sleep(5_000);
            assertTrue(proxy.post("acquire", request.toString()).contains("fencingToken"));
            eventually("no lock is left", () -> servers.nodes.get(0).redis("KEYS", "Evermind:*").isEmpty());
        }
    }

    @Test
    void aRefusedWaitBecomesMaxWait() throws Exception {
        try (var servers = new Servers(1)) {
            String url = servers.proxy("--max-wait=700ms").url();
            assertEquals(List.of(1_000L, 700L), waitsOfAnAcquire(url, "wait is", "it is"));
            assertThrows(IllegalArgumentException.class, () -> waitsOfAnAcquire(url, "maxWait", "other"));
            for (String useless : List.of(":0", ":1000")) {
                var error = assertThrows(RuntimeException.class, () -> waitsOfAnAcquire(url, ":700", useless));
                assertTrue(error.getMessage().contains("wait is 1000"), error.toString());
            }
        }
    }

    /** Takes a lock through a relay that replaces a text in the proxy's responses. Returns the distinct waits. */
    private static List<Long> waitsOfAnAcquire(String url, String from, String to) throws Exception {
        try (var relay = new Relay(url, from, to); Everlock locks = relay.client()) {
            locks.mutex("a").acquire().close();
            return relay.acquires.stream().map(body -> Json.number(Json.parse(body), "wait")).distinct().toList();
        }
    }

    @Test
    void slowRenewalsCount() throws Exception {
        var relay = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            relay.createContext("/", exchange -> inThread(() -> {
                String operation = exchange.getRequestURI().getPath().split("/")[2];
                String answer = proxy.post(operation, new String(exchange.getRequestBody().readAllBytes(), UTF_8));
                Thread.sleep(operation.equals("extend") ? 5_500 : 0);
                try (exchange) {
                    exchange.sendResponseHeaders(200, 0);
                    exchange.getResponseBody().write(answer.getBytes(UTF_8));
                }
                return null;
            }));
            relay.start();
            Everlock locks = Everlock.builder().urls("http://127.0.0.1:" + relay.getAddress().getPort()).build();
            try (Held held = locks.mutex("a").lease(Duration.ofSeconds(15)).acquire()) {
                Thread.sleep(16_000);
                assertTrue(held.isValid());
            }
        } finally {
            relay.stop(0);
        }
    }

    @Test
    void apiKeys(@TempDir Path folder) throws Exception {
        String flag = "--api-key-secret-file=" + Files.writeString(folder.resolve("a"), "0123456789abcdef".repeat(4));
        String key = Servers.run(Servers.PROGRAM, "keys", "issue", "--identity=acme", flag);
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy("--auth=keys", flag);
            Everlock locks = Everlock.builder().urls(proxy.url() + "/").apiKey(key + "\n").build();
            try (Held held = locks.mutex("ä", "b").acquire()) {
                assertEquals(Set.of("ä", "b"), held.tokens().keySet());
                assertTrue(locks.status("ä").isLocked());
                assertThrowsExactly(EverlockException.class, () -> proxy.client().status("ä"));
            }
            assertThrowsExactly(EverlockException.class, proxy.client().mutex("a")::acquire);
            assertThrows(IllegalArgumentException.class, locks.mutex("a").lease(Duration.ofDays(9))::acquire);
        }
    }

    @Test
    void anotherServersAnswerIsNoSuccess() throws Exception {
        String cached = "{\"acquired\":true,\"validity\":9000,\"fencingToken\":7,\"config\":{\"uuid\":\"another\"}}";
        var texts = List.of("", "<html>", "null", "[]", "{}", "{\"acquired\":true}", cached);
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            String choice = exchange.getRequestURI().getPath().split("/")[1];
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().flush();
            if (!choice.equals("stalls")) {
                exchange.getResponseBody().write(texts.get(Integer.parseInt(choice)).getBytes(UTF_8));
                exchange.close();
            }
        });
        server.start();
        String url = "http://127.0.0.1:" + server.getAddress().getPort() + "/";
        var choices = new AtomicInteger();
        try {
            together(texts.size(), () -> {
                try (Everlock locks = Everlock.builder().urls(url + choices.getAndIncrement()).build()) {
                    assertThrows(UnavailableException.class, () -> locks.status("a"));
                    return assertThrows(UnavailableException.class, locks.mutex("a")::acquire);
                }
            });
            var stalling = new HttpTransport(List.of(url + "stalls"), "", null);
            assertTrue(stalling.post("release", new JsonObject(), 1_000).isUnknown());
        } finally {
            server.stop(0);
        }
    }

    @Test
    void badArgumentsAreNamed() {
        Everlock locks = Everlock.builder().urls("http://127.0.0.1:1").build();
        Map.<String, Executable>of(
                "urls", () -> Everlock.builder().urls("http://:secret@127.0.0.1"),
                "apiKey", () -> Everlock.builder().apiKey("a\nsecret"),
                "name", () -> locks.mutex("\ud800"),
                "also", () -> locks.mutex("a", ""),
                "lease", () -> locks.mutex("a").lease(null),
                "wait", () -> locks.mutex("a").acquire(Duration.ofSeconds(-1)),
                "minHold", () -> locks.readLock("a").minHold(PATIENCE),
                "note", () -> locks.mutex("a").note("n".repeat(92)),
                "permits", () -> locks.semaphore("a", 0),
                "take", () -> locks.mutex("a").take(2)
        ).forEach((argument, call) -> {
            String message = assertThrows(IllegalArgumentException.class, call).getMessage();
            assertTrue(message.contains(argument) && !message.contains("secret"), message);
        });
    }

    @Test
    void timeInWhichTheMachineIsSuspendedCounts() {
        Moment end = Moment.now().plus(600_000);
        assertTrue(end.left() > 0);
        assertEquals(0, new Moment(end.nanos(), end.wallMillis() - 600_000).left());
    }
}
