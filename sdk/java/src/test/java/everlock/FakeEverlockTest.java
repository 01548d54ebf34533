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
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;

class FakeEverlockTest {
    private static final Duration HOUR = Duration.ofHours(1);

    private final FakeEverlock fake = new FakeEverlock();
    private final Everlock locks = fake.client();

    @Test
    void grantsAndStatusesAreThoseOfARealProxy() throws Exception {
        try (var servers = new Servers(1)) {
            for (Everlock client : List.of(servers.proxy().client(), locks)) {
                checkMutexes(client);
                checkSharing(client);
            }
        }
    }

    private static void checkMutexes(Everlock client) throws InterruptedException {
        LockStatus free = client.status("a");
        assertFalse(free.isLocked() || free.note().isPresent() || free.remaining().isPresent(), free.toString());
        Held both = client.mutex("a", "b").note("web #1").acquire();
        assertEquals(Set.of("a", "b"), both.tokens().keySet());
        assertTrue(client.mutex("c", "b").tryAcquire(Duration.ofMillis(20)).isEmpty());
        assertTrue(client.readLock("a").tryAcquire().isEmpty());
        LockStatus held = client.status("b");
        assertTrue(held.isLocked() && !held.isFinished() && held.heldFor().isPresent(), held.toString());
        assertEquals(Optional.of("web #1"), held.note());
        both.close();
        assertFalse(both.isValid());
        try (Held next = client.mutex("a").minHold(HOUR).acquire()) {
            assertTrue(next.isValid() && next.token() > both.token());
        }
        assertTrue(client.mutex("a").tryAcquire().isEmpty());
        assertTrue(client.status("a").isFinished());
        assertEquals(60, client.status("a").remaining().orElseThrow().toMinutes(), 2);
    }

    private static void checkSharing(Everlock client) throws InterruptedException {
        try (Held two = client.semaphore("s", 3).take(2).note("two").acquire()) {
            assertTrue(client.semaphore("s", 5).take(2).tryAcquire().isEmpty());
            LockStatus.Holder holder = client.status("s").holders().get(0);
            assertEquals(2, two.permits().size());
            assertEquals(two.permits(), holder.permits());
            assertEquals(Optional.of("two"), holder.note());
            assertFalse(holder.remaining().isZero() || client.status("s").isLocked());
            try (Held third = client.semaphore("s", 3).acquire()) {
                var all = Stream.concat(two.permits().stream(), third.permits().stream());
                assertEquals(List.of(1, 2, 3), all.sorted().toList());
            }
        }
        try (Held first = client.readLock("r").acquire(); Held second = client.readLock("r").acquire()) {
            assertTrue(first.permits().isEmpty() && second.isValid());
            assertEquals(2, client.status("r").holders().size());
            assertTrue(client.writeLock("r").tryAcquire().isEmpty());
        }
        client.writeLock("r").tryAcquire().orElseThrow().close();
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
