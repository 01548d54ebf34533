package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import everlock.internal.Json;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

/** Plays the table of testing/scenarios, whose README has the steps. */
@ParameterizedClass
@EnumSource(Mode.class)
@Execution(ExecutionMode.SAME_THREAD)
class ScenariosTest {
    record Table(Map<String, Long> times, Map<String, Kind> kinds, List<Scenario> scenarios) {
    }

    record Kind(int keys, Fields request, Fields admits, Fields refuses) {
    }

    record Fields(int permits, int take, boolean shared, boolean upgradable, boolean exclusive) {
        Lock of(Everlock client, String name, String... also) {
            if (permits > 0) {
                return client.semaphore(name, permits).take(Math.max(take, 1));
            }
            if (shared || upgradable) {
                return client.readLock(name);
            }
            return exclusive ? client.writeLock(name) : client.mutex(name, also);
        }
    }

    record Scenario(String kind, List<String> options, List<String> conversions, String ending, boolean lost,
            boolean stays, Map<String, String> refused) {
    }

    @Parameter
    Mode mode;
    private Table table;
    private Servers servers;
    private Gateway gateway;
    private Everlock shared;
    private Everlock rival;

    @TestFactory
    List<DynamicTest> scenarios() throws Exception {
        table = new Gson().fromJson(Files.readString(Path.of("../../testing/scenarios/table.json")), Table.class);
        servers = new Servers(3);
        gateway = servers.gateway(mode);
        shared = gateway.client();
        rival = gateway.client();
        return table.scenarios.stream().filter(it -> it.conversions.isEmpty() && !it.kind.equals("upgradable"))
                .map(Play::new).map(play -> DynamicTest.dynamicTest(play.name, inThread(play::run)::get)).toList();
    }

    @AfterEach
    void stop() {
        servers.close();
    }

    private Duration time(String name) {
        return Duration.ofMillis(table.times.get(name));
    }

    private final class Play {
        private final Scenario scenario;
        private final Kind kind;
        private final String name;
        private final String[] keys;
        /** Only a mutex has a minimum hold. For other kinds, the rest of the scenario applies. */
        private final boolean isMutex;
        private final CountDownLatch lost = new CountDownLatch(1);
        private Gateway own;

        Play(Scenario scenario) {
            this.scenario = scenario;
            kind = table.kinds.get(scenario.kind);
            name = String.join("-", scenario.kind, String.join("-", scenario.options), scenario.ending);
            keys = Arrays.copyOf(new String[] {name, name + "+"}, kind.keys);
            isMutex = List.of("lock", "keys").contains(scenario.kind);
        }

        private boolean has(String label) {
            return scenario.options.contains(label) || scenario.ending.equals(label);
        }

        Void run() throws Exception {
            own = has("restart") ? servers.gateway(mode) : null;
            if (scenario.refused != null) {
                String message = assertThrows(IllegalArgumentException.class, this::hold).getMessage();
                assertTrue(message.contains(scenario.refused.get("message")), message);
            } else if (scenario.lost) {
                assertThrows(LockLostException.class, this::hold);
            } else if (has("error")) {
                assertThrows(ArithmeticException.class, this::hold);
            } else {
                hold();
            }
            assertEquals(has("abort"), Thread.interrupted());
            assertEquals(scenario.lost, lost.getCount() == 0);
            if (scenario.stays && isMutex) {
                assertTrue(Json.number(gateway.ask("status", name), "remaining") > table.times.get("longLease"));
            } else {
                rival.mutex(name, keys).acquire(PATIENCE).close();
            }
            return null;
        }

        private void hold() throws Exception {
            Lock lock = kind.request.of(own == null ? shared : own.client(), name, keys)
                    .lease(time(has("release") || has("error") || has("abort") ? "longLease" : "shortLease"))
                    .note(has("note") ? "a note" : "");
            lock = has("fifo") ? lock.fifo() : lock;
            lock = has("minHold") && isMutex ? lock.minHold(time("minHold")) : lock;
            lock = has("maxHold") ? lock.maxHold(time(has("overrun") ? "shortMaxHold" : "longMaxHold")) : lock;
            try (Held held = has("wait") || has("fifo") ? waitFor(lock) : lock.acquire(PATIENCE)) {
                held.onLost(lost::countDown);
                work();
                assertTrue(!scenario.lost || lost.await(PATIENCE.toSeconds(), SECONDS));
                assertEquals(!scenario.lost, held.isValid());
            }
        }

        private Held waitFor(Lock lock) throws Exception {
            Held first = rival.mutex(keys[keys.length - 1]).lease(time("longLease")).acquire(PATIENCE);
            if (has("wait")) {
                assertThrows(ContendedException.class, () -> lock.acquire(time("shortWait")));
            }
            Future<Held> waiting = inThread(() -> lock.acquire(PATIENCE));
            if (has("fifo")) {
                eventually("it is in the queue", () -> Json.number(gateway.ask("status", name), "queueLength") == 1);
            }
            Thread.sleep(table.times.get("shortWait"));
            assertFalse(waiting.isDone());
            first.close();
            return waiting.get();
        }

        private void work() throws Exception {
            if (!has("overrun")) {
                check();
            }
            switch (scenario.ending) {
                case "error" -> throw new ArithmeticException();
                case "abort" -> Thread.currentThread().interrupt();
                case "revoke" -> gateway.ask("revoke", name);
                // A renewal between two deletions restores the key.
                case "loss" -> eventually("the loss is noticed", () -> {
                    for (var node : servers.nodes) {
                        node.redis("DEL", "Evermind:anonymous:" + keys[keys.length - 1]);
                    }
                    return lost.await(3, SECONDS);
                });
                case "restart" -> {
                    own.restart();
                    Thread.sleep(table.times.get("shortLease"));
                    check();
                }
                default -> assertTrue(has("release") || has("overrun"));
            }
        }

        private void check() throws Exception {
            for (String key : keys) {
                assertTrue(kind.refuses.of(rival, key).tryAcquire().isEmpty());
                if (kind.admits != null) {
                    kind.admits.of(rival, key).acquire(PATIENCE).close();
                }
                assertEquals(has("note"), gateway.ask("status", key).toString().contains("\"a note\""));
            }
        }
    }
}
