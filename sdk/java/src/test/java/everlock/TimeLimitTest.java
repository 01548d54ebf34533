package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Moment;
import everlock.internal.hold.TimeLimit;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/** The time limit, in the cases that testing/scenarios does not have. Each test has names of its own. */
class TimeLimitTest {
    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1, "--max-lease=12h");

    static List<Named<Everlock>> clients() {
        return SHARED.clients();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void eachKindEndsAtItsLimit(Everlock client) throws Exception {
        var held = new ArrayList<Held>();
        for (Lock kind : List.of(client.mutex("0"), client.mutex("1", "other"), client.readLock("2"),
                client.semaphore("3", 3).take(2), client.mutex("4").fifo(), client.mutex("5").minHold(ofSeconds(4)))) {
            Held lock = kind.timeLimit(ofSeconds(4)).lease(ofHours(1)).acquire(PATIENCE);
            assertTrue(lock.remaining().compareTo(ofSeconds(4)) <= 0);
            held.add(lock);
        }
        for (int i = 0; i < held.size(); i++) {
            client.mutex(String.valueOf(i)).acquire(PATIENCE).close();
            assertFalse(held.get(i).isValid());
            awaitLimit(held.get(i));
        }
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aLimitMovesButTakesBackNoValidity(Everlock client) throws Exception {
        Held later = client.mutex("later").lease(ofHours(1)).timeLimit(ofMinutes(2)).acquire();
        later.setTimeLimit(ofMinutes(30));
        assertEquals(29, client.status("later").remaining().orElseThrow().toMinutes(), 1);
        later.setTimeLimit(Duration.ofDays(1_000_000));
        assertEquals(59, later.remaining().toMinutes(), 1);
        later.setTimeLimit(ofMillis(10));
        assertEquals(59, later.remaining().toMinutes(), 1);
        later.close();
        assertFalse(later.hasReachedTimeLimit());
        assertThrows(IllegalStateException.class, () -> later.setTimeLimit(ofHours(1)));

        Held unlimited = client.mutex("unlimited").lease(ofSeconds(6)).acquire();
        unlimited.setTimeLimit(ofSeconds(1));
        client.mutex("unlimited").acquire(PATIENCE).close();
        awaitLimit(unlimited);
    }

    /** A server that has lost the lock stores it again for this lease, and its clock may be fast by 1 %. */
    @Test
    void aRenewalBeyondTheLimitKeepsTheReserveForDrift() {
        var passed = new TimeLimit(Moment.now(), false);
        long lease = passed.plan(60_000, 50_000, 0).lease();
        assertTrue(50_500 <= lease && lease < 50_600, lease + " ms");
        assertEquals(60_000, passed.plan(60_000, 59_900, 0).lease());
    }

    @Test
    void aRenewalBeyondTheLimitKeepsALargerReserveOfTheProxy() throws Exception {
        try (var servers = new Servers(1, "--max-lease=12h")) {
            Everlock client = servers.proxy("--drift-factor=0.1").client();
            Held held = client.mutex("a").lease(ofHours(10)).acquire(PATIENCE);
            // The node now has only as much of the lock as the next renewal asks for.
            String key = servers.nodes.get(0).redis("KEYS", "*:a");
            assertEquals("1", servers.nodes.get(0).redis("PEXPIRE", key, "600000"));
            held.setTimeLimit(ofSeconds(1));
            Duration reserve = client.status("a").remaining().orElseThrow().minus(held.remaining());
            assertEquals(59, reserve.toMinutes(), 2);
        }
    }

    /** A renewal that is executed late leaves such a key. testing/scenarios has a real stall, also for other kinds. */
    @InBothModes
    void aKeyThatOutlastsTheLimitIsReleasedThen(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = servers.gateway(mode).client();
            var node = servers.nodes.get(0);
            client.mutex("first").acquire(PATIENCE).close();
            var numbers = new AtomicInteger();
            Servers.together(3, () -> {
                int i = numbers.getAndIncrement();
                String name = "late" + i;
                Lock kind = i == 0 ? client.mutex(name, "other") : client.mutex(name).minHold(ofSeconds(3L * i));
                Moment asked = Moment.now();
                Held held = kind.lease(ofMinutes(1)).timeLimit(ofSeconds(6)).acquire(PATIENCE);
                String lengthened = node.redis("PEXPIRE", "Evermind:anonymous:" + name, "240000");
                assertTrue(lengthened.equals("1") || !held.isValid(), name);
                client.mutex(name).acquire(PATIENCE).close();
                assertTrue(!held.isValid() && asked.elapsed() > 5_900, name);
                awaitLimit(held);
                return null;
            });
        }
    }

    /** Without its gateway, a call that sent a request would be unavailable. */
    @InBothModes
    void aBadLimitSendsNothing(Mode mode) throws Exception {
        var own = SHARED.servers(mode).gateway(mode);
        for (Everlock client : List.of(new FakeEverlock().client(), own.client())) {
            Lock lock = client.mutex("bad").lease(ofHours(1));
            Held plain = lock.acquire();
            Held bounded = client.mutex("bounded").lease(ofHours(1)).maxHold(ofHours(1)).acquire();
            Held kept = client.mutex("kept").lease(ofHours(1)).minHold(ofHours(1)).acquire();
            if (!(client.service() instanceof FakeService)) {
                own.kill();
            }
            for (Duration time : new Duration[] {Duration.ZERO, ofSeconds(-1), ofMillis(9), null}) {
                isRefused("at least 10 ms", () -> lock.timeLimit(time));
                isRefused("at least 10 ms", () -> plain.setTimeLimit(time));
            }
            isRefused("maxHold", () -> lock.maxHold(ofHours(1)).timeLimit(ofMinutes(1)));
            isRefused("maxHold", () -> lock.timeLimit(ofMinutes(1)).maxHold(ofHours(1)));
            isRefused("minHold", () -> lock.minHold(ofHours(1)).timeLimit(ofMinutes(1)));
            isRefused("minHold", () -> lock.timeLimit(ofMinutes(1)).minHold(ofHours(1)));
            isRefused("maxHold", () -> bounded.setTimeLimit(ofMinutes(1)));
            isRefused("minHold", () -> kept.setTimeLimit(ofMinutes(1)));
        }
    }

    /** The field is enough, and so is the message of a proxy of 0.10.0. */
    @ParameterizedTest
    @ValueSource(strings = {"whole number", "maxLease"})
    void itWorksWithALowMaximumLease(String hidden) throws Exception {
        try (var servers = new Servers(1, "--max-lease=8s");
                var relay = new Relay(servers.proxy().url(), hidden, "other")) {
            outlastTheMaximumLease(relay.client());
        }
    }

    @Test
    void itWorksDirectlyWithALowMaximumLease() throws Exception {
        try (var servers = new Servers(1, "--max-lease=8s")) {
            outlastTheMaximumLease(servers.gateway(Mode.DIRECT).client());
        }
    }

    private static void outlastTheMaximumLease(Everlock client) throws Exception {
        Held above = client.mutex("a").timeLimit(ofSeconds(9)).acquire(PATIENCE);
        Held below = client.mutex("b").timeLimit(ofSeconds(7)).acquire(PATIENCE);
        below.setTimeLimit(ofSeconds(11));
        awaitLimit(above);
        awaitLimit(below);
    }

    @InBothModes
    void itIsMovedOnAnotherProxyAndInAnOutage(Mode mode) throws Exception {
        var servers = SHARED.servers(mode);
        var first = servers.gateway(mode);
        var second = servers.gateway(mode);
        Everlock client = second.clientAfter(first);
        Held held = client.mutex("outage").lease(ofHours(1)).timeLimit(ofMinutes(1)).acquire(PATIENCE);
        first.kill();
        held.setTimeLimit(ofMinutes(2));
        second.kill();
        assertThrows(UnavailableException.class, () -> held.setTimeLimit(ofHours(1)));
        var revived = mode == Mode.PROXY ? first : second;
        revived.restart();
        eventually("a renewal follows the new limit", () -> held.remaining().toMinutes() > 2);

        revived.ask("revoke", "outage");
        assertFalse(assertThrows(LockLostException.class, () -> held.setTimeLimit(ofHours(1))).isTimeLimit());
        assertFalse(held.hasReachedTimeLimit());
    }

    @Test
    void theDoubleFollowsItsClockAlsoInAnOutage() throws Exception {
        var fake = new FakeEverlock();
        Held held = fake.client().mutex("a").timeLimit(ofHours(2)).acquire();
        var losses = new AtomicInteger();
        held.onLost(losses::incrementAndGet);
        for (int i = 0; i < 10; i++) {
            fake.advance(ofHours(1));
            held.setTimeLimit(ofMinutes(90));
        }
        fake.setUnavailable(true);
        assertThrows(UnavailableException.class, () -> held.setTimeLimit(ofHours(2)));
        fake.advance(ofHours(2).minusMillis(1));
        assertEquals(ofMillis(1), held.remaining());
        fake.advance(ofMillis(1));
        assertEquals(1, losses.get());
        awaitLimit(held);
    }

    @InBothModes
    void fiftyUnequalHoldersTakeTurnsBesideADeadNode(Mode mode) throws Exception {
        try (var servers = new Servers(3)) {
            List<Everlock> clients = List.of(servers.gateway(mode).client(), servers.gateway(mode).client());
            clients.get(0).mutex("first").acquire(PATIENCE).close();
            servers.nodes.get(0).kill();
            var last = new AtomicReferenceArray<Held>(5);
            var numbers = new AtomicInteger();
            Servers.together(50, () -> {
                int i = numbers.getAndIncrement();
                Duration limit = ofMillis(1_500 + i * 20L);
                Held held = clients.get(i % 2).mutex("turn" + i % 5).lease(ofSeconds(2 + i * 5L)).timeLimit(limit)
                        .acquire(PATIENCE.multipliedBy(2));
                Held before = last.getAndSet(i % 5, held);
                assertFalse(before != null && before.isValid() && held.isValid(), "the lock has two holders");
                try {
                    held.setTimeLimit(limit);
                    if (i % 3 > 0) {
                        held.close();
                    }
                } catch (LockLostException | UnavailableException e) {
                    // On a busy machine, a holder may lose its lock. It must not keep it.
                    eventually("the lock ends", () -> !held.isValid());
                }
                return null;
            });
        }
    }

    private static void awaitLimit(Held held) throws Exception {
        eventually("the lock ends", () -> !held.isValid());
        assertTrue(held.hasReachedTimeLimit());
        assertTrue(assertThrows(LockLostException.class, () -> held.setTimeLimit(ofHours(1))).isTimeLimit());
        assertTrue(assertThrows(LockLostException.class, held::close).isTimeLimit());
    }

    private static void isRefused(String cause, Executable call) {
        String message = assertThrows(IllegalArgumentException.class, call).getMessage();
        assertTrue(message.contains(cause), message);
    }
}
