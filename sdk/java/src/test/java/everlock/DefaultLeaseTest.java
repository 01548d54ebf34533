package everlock;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import net.javacrumbs.shedlock.core.LockConfiguration;

/** The lease that the proxy or the native library chooses for a lock that is renewed. */
class DefaultLeaseTest {
    private static long left(Everlock client, String name) throws InterruptedException {
        return client.status(name).remaining().orElseThrow().toMillis();
    }

    private static void assertLease(long seconds, long left) {
        assertTrue(left <= seconds * 1_000 && left > (seconds - 4) * 1_000, left + " ms instead of " + seconds + " s");
    }

    @InBothModes
    void onePrimaryHasThirtySecondsWithinTheTimeLimit(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = servers.gateway(mode).client();
            assertLease(30, client.mutex("mutex").acquire().remaining().toMillis());
            client.getLock("reentrant").lock();
            assertLease(30, left(client, "reentrant"));
            client.mutex("own").lease(ofSeconds(12)).acquire();
            assertLease(12, left(client, "own"));
            for (int seconds : List.of(8, 20)) {
                String name = "limit-" + seconds;
                Held held = client.mutex(name).timeLimit(ofSeconds(seconds)).acquire();
                assertLease(seconds, left(client, name));
                held.setTimeLimit(ofHours(1));
                assertLease(30, left(client, name));
            }
        }
    }

    @InBothModes
    void itOutlastsMaxHoldByTenSecondsAtMost(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = servers.gateway(mode).client();
            client.mutex("held").maxHold(ofSeconds(8)).acquire();
            assertLease(18, left(client, "held"));
            // The first renewal is due after 6 s.
            Thread.sleep(7_000);
            assertTrue(left(client, "held") <= 12_000);
        }
    }

    @InBothModes
    void itDoesNotOutlastLockAtMostFor(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = servers.gateway(mode).client();
            var provider = new EverlockLockProvider(client);
            provider.lock(new LockConfiguration(Instant.now(), "short", ofSeconds(20), Duration.ZERO)).orElseThrow();
            assertLease(20, left(client, "short"));
        }
    }
}
