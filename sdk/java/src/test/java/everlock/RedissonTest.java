package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.Contender.Calls;
import everlock.internal.Moment;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;

/** What Redisson's locks and ours have in common. {@link RedissonDifferencesTest} has the rest. */
@ParameterizedClass
@ValueSource(strings = {"redisson", "proxy", "direct"})
class RedissonTest {
    private static Servers servers;
    private static Map<String, Contender> libraries;

    private final String name = UUID.randomUUID().toString();
    private final Contender library;
    private final Calls lock;
    private int counter;

    RedissonTest(String which) {
        library = libraries.get(which);
        lock = library.lock(name);
    }

    @BeforeAll
    static void start() throws Exception {
        servers = new Servers(1);
        libraries = Map.of("redisson", Contender.redisson(servers.nodes.get(0)),
                "proxy", Contender.everlock(servers.gateway(Mode.PROXY).client()),
                "direct", Contender.everlock(servers.gateway(Mode.DIRECT).client()));
    }

    @AfterAll
    static void stop() {
        libraries.values().forEach(Contender::close);
        servers.close();
    }

    @Test
    void itCountsByThreadAndName() throws Exception {
        assertEquals(name, lock.getName());
        assertFalse(lock.isLocked() || lock.isHeldByCurrentThread());
        lock.lock();
        assertTrue(library.lock(name).tryLock());
        lock.lockInterruptibly();
        for (int count = 3; count > 0; count--) {
            assertEquals(count, library.lock(name).getHoldCount());
            assertTrue(lock.isHeldByCurrentThread());
            assertEquals(List.of(true, false, 0, false), inThread(() ->
                    List.of(lock.isLocked(), lock.isHeldByCurrentThread(), lock.getHoldCount(), lock.tryLock())).get());
            lock.unlock();
        }
        assertEquals(0, lock.getHoldCount());
        assertFalse(lock.isLocked());
    }

    @Test
    void onlyTheHolderUnlocksIt() throws Exception {
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        lock.lock();
        inThread(() -> assertThrows(IllegalMonitorStateException.class, lock::unlock)).get();
        assertTrue(lock.isHeldByCurrentThread());
        lock.unlock();
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertThrows(UnsupportedOperationException.class, lock::newCondition);
    }

    @Test
    void aWaitEndsWithItsTimeOrTheRelease() throws Exception {
        lock.lock();
        inThread(() -> {
            assertFalse(lock.tryLock(-1, SECONDS) || lock.tryLock(0, 1, HOURS));
            Moment began = Moment.now();
            assertFalse(lock.tryLock(400, MILLISECONDS));
            assertTrue(began.elapsed() >= 300);
            return null;
        }).get();
        var waiter = inThread(() -> lock.tryLock(1, 2, MINUTES));
        lock.unlock();
        assertTrue(waiter.get());
    }

    @Test
    void eachCallWithALeaseEndsByItself() throws Exception {
        List<Calls> locks = List.of(lock, library.lock(name + 1), library.lock(name + 2), library.reader(name + 3),
                library.writer(name + 4));
        locks.get(0).lock(3, SECONDS);
        locks.get(1).lockInterruptibly(3, SECONDS);
        for (Calls other : locks.subList(2, 5)) {
            assertTrue(other.tryLock(60, 3, SECONDS));
        }
        for (Calls each : locks) {
            eventually("it ends", () -> !each.isLocked());
            assertFalse(each.isHeldByCurrentThread());
            assertEquals(0, each.getHoldCount());
            assertThrows(IllegalMonitorStateException.class, each::unlock);
        }
    }

    @Test
    void aLeaseThatIsNotPositiveMeansRenewals() throws Exception {
        List<Calls> locks = List.of(lock, library.lock(name + 1), library.lock(name + 2));
        locks.get(0).lock(-1, MILLISECONDS);
        assertTrue(locks.get(1).tryLock(0, -1, SECONDS) && locks.get(2).tryLock(0, 0, SECONDS));
        Moment began = Moment.now();
        long first = library.expiry(name + 2);
        for (Calls each : locks) {
            eventually("it is renewed", () -> began.elapsed() + library.expiry(each.getName()) > first + 2_000
                    && each.isHeldByCurrentThread());
        }
        locks.forEach(Calls::unlock);
    }

    @Test
    void aThreadTakesAnExpiredLockAgainWithoutUnlock() throws Exception {
        lock.lock(2, SECONDS);
        lock.lock(2, SECONDS);
        eventually("it ends", () -> !lock.isLocked());
        assertTrue(lock.tryLock());
        assertEquals(1, lock.getHoldCount());
        lock.unlock();
        assertFalse(lock.isLocked());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void aLateUnlockLeavesTheNextHolderAlone() throws Exception {
        lock.lock(2, SECONDS);
        assertTrue(inThread(() -> lock.tryLock(1, MINUTES)).get());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertTrue(lock.isLocked());
        assertFalse(lock.tryLock());
    }

    @Test
    void aNestedCallWithALongerLeaseLengthensTheLock() throws Exception {
        lock.lock(5, SECONDS);
        lock.lock(1, HOURS);
        Thread.sleep(5_500);
        assertTrue(lock.isHeldByCurrentThread());
    }

    @Test
    void anInterruptionEndsAnInterruptibleWait() throws Exception {
        lock.lock();
        for (Callable<Object> call : List.<Callable<Object>>of(() -> lock.tryLock(1, HOURS), () -> {
            lock.lockInterruptibly();
            return true;
        })) {
            var waiter = new FutureTask<>(() -> Contender.outcome(call));
            var thread = new Thread(waiter);
            thread.start();
            Thread.sleep(1_000);
            thread.interrupt();
            // Redisson has an exception of its own if the interruption meets one of its requests.
            assertTrue(waiter.get().matches("InterruptedException|RedisException"), waiter.get());
        }
        assertEquals(1, lock.getHoldCount());
    }

    @Test
    void twentyThreadsTakeTurns() throws Exception {
        Servers.together(20, () -> {
            lock.lock();
            int before = counter;
            Thread.sleep(100);
            counter = before + 1;
            lock.unlock();
            return null;
        });
        assertEquals(20, counter);
    }

    @Test
    void readersShareTheLockAndKeepAWriterOut() throws Exception {
        Calls reader = library.reader(name);
        Calls writer = library.writer(name);
        reader.lock();
        reader.lock();
        assertEquals(2, reader.getHoldCount());
        assertTrue(reader.isLocked() && !writer.isLocked());
        assertFalse(writer.tryLock());
        inThread(() -> {
            assertFalse(writer.tryLock());
            assertTrue(reader.tryLock());
            reader.unlock();
            return null;
        }).get();
        reader.unlock();
        reader.unlock();

        assertTrue(writer.tryLock() && writer.tryLock() && reader.tryLock());
        assertEquals(List.of(2, 1), List.of(writer.getHoldCount(), reader.getHoldCount()));
        assertFalse(inThread(() -> reader.tryLock() || writer.tryLock()).get());
        reader.unlock();
        writer.unlock();
        writer.unlock();
        assertTrue(inThread(writer::tryLock).get());
    }
}
