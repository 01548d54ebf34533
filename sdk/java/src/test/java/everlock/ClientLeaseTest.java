package everlock;

import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockConfiguration;

/** The lease that the builder gives to all locks of a client. */
class ClientLeaseTest {
    private static Everlock client(Mode mode, Servers servers, Duration lease) throws Exception {
        return servers.gateway(mode).builder().lease(lease).build();
    }

    private static Duration left(Everlock client, String name) throws InterruptedException {
        LockStatus status = client.status(name);
        return status.remaining().orElseGet(() -> status.holders().get(0).remaining());
    }

    @InBothModes
    void eachLockThatSetsNoLeaseGetsIt(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = client(mode, servers, ofMinutes(4));
            client.mutex("mutex").acquire();
            client.semaphore("permit", 3).acquire();
            client.getLock("reentrant").lock();
            client.getReadWriteLock("reader").readLock().lock();
            new EverlockLockRegistry(client, "shop").obtain("orders").lock();
            for (String name : List.of("mutex", "permit", "reentrant", "reader", "shop:orders")) {
                assertTrue(left(client, name).compareTo(ofMinutes(2)) > 0, name);
            }
        }
    }

    @InBothModes
    void itLengthensNoLockThatAsksForLess(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Everlock client = client(mode, servers, ofMinutes(4));
            client.mutex("own").lease(ofMinutes(1)).acquire();
            client.getLock("limited").lock(1, TimeUnit.MINUTES);
            client.manual().acquire("manual", ofMinutes(1));
            var job = new LockConfiguration(Instant.now(), "job", ofMinutes(1), Duration.ZERO);
            new EverlockLockProvider(client).lock(job).orElseThrow();
            for (String name : List.of("own", "limited", "manual", "job")) {
                assertEquals(0, left(client, name).minus(ofSeconds(2)).toMinutes(), name);
            }
        }
    }

    @InBothModes
    void aLeaseThatCannotWorkIsRefused(Mode mode) throws Exception {
        assertThrows(IllegalArgumentException.class, () -> Everlock.builder().lease(Duration.ZERO));
        try (var servers = new Servers(1, "--max-lease=30s")) {
            ThreadLock lock = client(mode, servers, ofMinutes(1)).getLock("a");
            String message = assertThrows(IllegalArgumentException.class, lock::lock).getMessage();
            assertTrue(message.contains("lease") && message.contains("30"), message);
        }
    }
}
