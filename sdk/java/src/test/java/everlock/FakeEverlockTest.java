package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.together;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;

/** The controls of the double. {@link ParityTest} compares it with a proxy. */
class FakeEverlockTest {
    private static final Duration HOUR = Duration.ofHours(1);

    private final FakeEverlock fake = new FakeEverlock();
    private final Everlock locks = fake.client();

    @Test
    void waitsOfSeveralThreadsOverlap() throws Exception {
        Lock job = locks.mutex("a").minHold(HOUR);
        job.acquire().close();
        together(10, () -> {
            assertTrue(job.tryAcquire(HOUR.dividedBy(2)).isEmpty());
            return null;
        });
    }

    @Test
    void aMaximumHoldEndsOneLeaseAfterTheLastRenewal() throws Exception {
        Held held = locks.mutex("a").lease(HOUR).maxHold(Duration.ofMinutes(30)).acquire();
        fake.advance(HOUR);
        assertEquals(Duration.ofMinutes(20), held.remaining());
    }

    @Test
    void fiftyThreadsTakeTurns() throws Exception {
        var count = new AtomicInteger();
        together(50, () -> {
            var lock = locks.mutex("a").asLock();
            assertTrue(lock.tryLock(1, TimeUnit.HOURS));
            lock.lock();
            lock.unlock();
            int before = count.get();
            Thread.sleep(1);
            count.set(before + 1);
            lock.unlock();
            return null;
        });
        assertEquals(50, count.get());
    }

    @Test
    void aBusyNameEndsOnlyWaitsWithALimit() throws Exception {
        fake.setBusy("a", true);
        assertTrue(locks.status("a").isLocked());
        assertThrows(ContendedException.class, () -> locks.mutex("b", "a").acquire(HOUR));
        Thread.currentThread().interrupt();
        assertFalse(locks.mutex("a").asLock().tryLock());
        assertThrows(InterruptedException.class, locks.mutex("a")::acquire);
        var waiter = waiting(locks.mutex("a")::acquire);
        fake.setBusy("a", false);
        assertTrue(waiter.get().isValid());
    }

    @Test
    void anOutageEndsWaitsButNoLocks() throws Exception {
        Held held = locks.mutex("a").acquire();
        var waiter = waiting(locks.mutex("a")::acquire);
        fake.setUnavailable(true);
        assertInstanceOf(UnavailableException.class, assertThrows(ExecutionException.class, waiter::get).getCause());
        assertThrows(UnavailableException.class, () -> locks.status("a"));
        held.close();
        fake.setUnavailable(false);
        assertTrue(locks.mutex("a").tryAcquire().isPresent());
    }

    @Test
    void aLossIsSignalledOnceAndSparesTheNextHolder() throws Exception {
        assertThrows(IllegalStateException.class, () -> fake.lose("a"));
        var signals = new AtomicInteger();
        Held held = locks.mutex("a").minHold(HOUR).acquire();
        held.onLost(signals::incrementAndGet);
        fake.lose("a");
        held.onLost(signals::incrementAndGet);
        assertEquals(2, signals.get());
        assertFalse(held.isValid());
        Held next = locks.mutex("a").tryAcquire().orElseThrow();
        assertThrows(LockLostException.class, held::close);
        held.close();
        assertTrue(next.isValid() && locks.status("a").isLocked());
    }

    @Test
    void timeEndsWaitsAndMaximumHolds() throws Exception {
        Held held = locks.mutex("a").maxHold(HOUR).acquire();
        var waiter = waiting(() -> locks.mutex("a").tryAcquire(HOUR));
        fake.advance(HOUR);
        assertTrue(waiter.get().isEmpty() && held.isValid());
        fake.advance(held.remaining());
        assertFalse(locks.status("a").isLocked());
        assertThrows(LockLostException.class, held::close);
    }

    @Test
    void jobsFollowBothTimesOfShedLock() {
        var provider = new EverlockLockProvider(locks);
        var job = new LockConfiguration(Instant.now(), "job", HOUR.multipliedBy(2), HOUR);
        provider.lock(job).orElseThrow().unlock();
        assertTrue(provider.lock(job).isEmpty());
        fake.advance(HOUR);
        var lock = provider.lock(job).orElseThrow().extend(HOUR.multipliedBy(3), HOUR).orElseThrow();
        fake.advance(HOUR.multipliedBy(2));
        assertTrue(provider.lock(job).isEmpty());
        fake.advance(HOUR);
        assertTrue(lock.extend(HOUR, HOUR).isEmpty());
        assertTrue(provider.lock(job).isPresent());
        fake.setUnavailable(true);
        assertThrows(LockException.class, () -> provider.lock(job));
    }

    private static <T> Future<T> waiting(Callable<T> acquire) throws Exception {
        var task = new FutureTask<>(acquire);
        var thread = new Thread(task);
        thread.start();
        eventually("the thread waits", () -> thread.getState() == Thread.State.TIMED_WAITING);
        return task;
    }
}
