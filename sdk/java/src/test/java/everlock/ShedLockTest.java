package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.Callable;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;

class ShedLockTest {
    private static LockConfiguration job(long mostSeconds, long leastSeconds) {
        Duration most = Duration.ofSeconds(mostSeconds);
        return new LockConfiguration(Instant.now(), "job", most, Duration.ofSeconds(leastSeconds));
    }

    @Test
    void theLockFollowsBothTimes() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            Callable<Double> hours = () -> Json.number(proxy.ask("status", "job"), "remaining") / 3_600_000.0;
            var provider = new EverlockLockProvider(proxy.client());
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
        }
    }
}
