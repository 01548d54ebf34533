package everlock;

import static everlock.Servers.PATIENCE;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.StreamHandler;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Locks that one process takes and another releases. Each test has names of its own. */
class ManualLocksTest {
    private static final Logger LOGGER = Logger.getLogger("everlock");

    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1, "--max-lease=12h");

    static List<Named<Everlock>> clients() {
        return SHARED.clients();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void theOwnerIdExtendsAndReleasesTheLock(Everlock client) throws Exception {
        ManualLocks manual = client.manual();
        ManualGrant grant = manual.acquire("a", ofHours(1));
        assertEquals(59, grant.validity().toMinutes(), 1);
        assertTrue(client.status("a").isLocked() && !client.status("a").isFinished());
        assertThrows(ContendedException.class, () -> manual.acquire("a", ofHours(1), Duration.ZERO));
        assertThrows(LockLostException.class, () -> manual.extend("a", "stranger", ofHours(1)));
        assertThrows(LockLostException.class, () -> manual.release("a", "stranger"));
        assertEquals(119, manual.extend("a", grant.owner(), ofHours(2)).toMinutes(), 2);
        assertEquals(119, manual.extend("a", grant.owner(), ofSeconds(1)).toMinutes(), 2);
        manual.release("a", grant.owner());
        assertThrows(LockLostException.class, () -> manual.release("a", grant.owner()));

        // Nothing renews it.
        ManualGrant next = manual.acquire("a", ofSeconds(3), PATIENCE);
        assertNotEquals(grant.owner(), next.owner());
        assertTrue(next.token() > grant.token());
        client.mutex("a").acquire(PATIENCE).close();
        assertThrows(LockLostException.class, () -> manual.extend("a", next.owner(), ofHours(1)));
    }

    @ParameterizedTest
    @MethodSource("clients")
    void badArgumentsAreRefused(Everlock client) {
        ManualLocks manual = client.manual();
        for (Duration lease : new Duration[] {Duration.ZERO, ofSeconds(-1), ofHours(13), null}) {
            assertThrows(IllegalArgumentException.class, () -> manual.acquire("bad", lease));
            assertThrows(IllegalArgumentException.class, () -> manual.extend("bad", "owner", lease));
        }
        assertThrows(IllegalArgumentException.class, () -> manual.release("bad", ""));
        assertThrows(IllegalArgumentException.class, () -> manual.release("bad", null));
        assertThrows(IllegalArgumentException.class, () -> manual.release("", "owner"));
    }

    @InBothModes
    void aLeaseAboveTheMaximumGetsAdviceForALockThatNothingRenews(Mode mode) throws Exception {
        var gateway = SHARED.gateway(mode);
        // The proxy's own words don't matter.
        try (var relay = new Relay(gateway.operator().url(), "ask for less", "other")) {
            ManualLocks manual = (mode == Mode.PROXY ? relay.client() : gateway.client()).manual();
            Duration lease = ofHours(13);
            for (Executable call : List.<Executable>of(
                    () -> manual.acquire("long", lease), () -> manual.extend("long", "owner", lease))) {
                String message = assertThrows(IllegalArgumentException.class, call).getMessage();
                assertTrue(message.contains("lease is") && message.endsWith("call extend in time"), message);
            }
        }
    }

    @InBothModes
    void anotherClientReleasesItThroughTheGatewayThatIsLeft(Mode mode) throws Exception {
        var first = SHARED.servers(mode).gateway(mode);
        ManualLocks scheduler = first.builder().prefix("staging").build().manual();
        String owner = scheduler.acquire("job", ofHours(1)).owner();
        first.kill();
        assertThrows(UnavailableException.class, () -> scheduler.extend("job", owner, ofHours(1)));
        assertThrows(UnavailableException.class, () -> scheduler.release("job", owner));

        Everlock worker = SHARED.gateway(mode).clientAfter(first);
        worker.manual().extend("staging:job", owner, ofHours(1));
        worker.manual().release("staging:job", owner);
        worker.mutex("staging:job").tryAcquire().orElseThrow().close();
    }

    @InBothModes
    @Execution(ExecutionMode.SAME_THREAD)
    void itWarnsOnceOfAShortPause(Mode mode) throws Exception {
        List<String> warnings = new CopyOnWriteArrayList<>();
        Handler handler = new StreamHandler() {
            @Override
            public void publish(LogRecord line) {
                if (line.getMessage().contains("nothing renews a manual lock")) {
                    warnings.add(line.getMessage().split("\"")[1]);
                }
            }
        };
        LOGGER.addHandler(handler);
        try (var own = new Servers(0)) {
            String node = "redis://" + own.redis().address() + "?init=60s&pause=5s";
            Everlock.Builder paused = Clients.builder(node).nodeTimeout(Duration.ofMillis(500));
            if (mode == Mode.PROXY) {
                var address = own.new Server();
                own.spawn(Servers.command(Servers.PROGRAM, "serve", "--node-timeout=500ms",
                        "--listen", address.address(), "--node=" + node));
                paused = Clients.builder(address.url());
            }
            SHARED.gateway(mode).client().manual().acquire("safe", ofMinutes(1), PATIENCE);
            ManualLocks manual = paused.build().manual();
            manual.acquire("first", ofMinutes(1), PATIENCE);
            manual.acquire("second", ofMinutes(1), PATIENCE);
            assertEquals(List.of("first"), warnings);
        } finally {
            LOGGER.removeHandler(handler);
        }
    }
}
