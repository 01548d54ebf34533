package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static everlock.Servers.together;
import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Json;
import everlock.internal.Moment;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

class AsLockTest {
    private static Servers servers;
    private static Servers.Server proxy;
    private static Everlock locks;
    private int counter;

    @BeforeAll
    static void start() throws Exception {
        servers = new Servers(3);
        proxy = servers.proxy();
        locks = proxy.client();
        servers.nodes.get(0).kill();
    }

    @AfterAll
    static void stop() {
        servers.close();
    }

    @Test
    void fiftyThreadsEnterItTwiceEach() throws Exception {
        together(50, () -> {
            var outer = locks.mutex("turns").asLock();
            var inner = locks.mutex("turns").asLock();
            assertTrue(outer.tryLock(Long.MAX_VALUE, DAYS));
            int before = counter;
            assertTrue(inner.tryLock());
            inner.unlock();
            Thread.sleep(5);
            counter = before + 1;
            outer.unlock();
            return assertThrows(IllegalMonitorStateException.class, outer::unlock);
        });
        assertEquals(50, counter);
    }

    @Test
    void otherThreadsNeitherEnterNorUnlockIt() throws Exception {
        var lock = locks.mutex("owned").asLock();
        lock.lock();
        inThread(() -> {
            Moment began = Moment.now();
            assertFalse(lock.tryLock() || lock.tryLock(-1, DAYS) || lock.tryLock(300, MILLISECONDS));
            assertTrue(began.elapsed() >= 300);
            return assertThrows(IllegalMonitorStateException.class, lock::unlock);
        }).get();
        lock.unlock();
        assertThrows(UnsupportedOperationException.class, lock::newCondition);
        assertThrows(IllegalArgumentException.class, locks.readLock("owned")::asLock);
    }

    @Test
    void onlyTwoMethodsCanBeInterrupted() throws Exception {
        var lock = locks.mutex("interrupted").fifo().asLock();
        Thread.currentThread().interrupt();
        assertTrue(lock.tryLock());
        assertThrows(InterruptedException.class, lock::lockInterruptibly);
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> lock.tryLock(1, DAYS));
        var waiter = new FutureTask<>(() -> {
            lock.lock();
            lock.unlock();
            return Thread.interrupted();
        });
        var thread = new Thread(waiter);
        thread.start();
        eventually("it waits", () -> Json.number(proxy.ask("status", "interrupted"), "queueLength") > 0);
        thread.interrupt();
        Thread.sleep(300);
        assertFalse(waiter.isDone());
        lock.unlock();
        assertTrue(waiter.get());
    }

    @Test
    void aLostLockIsNotEnteredAgain() throws Exception {
        var lock = locks.mutex("lost").asLock();
        lock.lock();
        proxy.ask("revoke", "lost");
        // While the key has expired on only one of the two running nodes, the status has no quorum.
        for (var node : servers.nodes.subList(1, 3)) {
            eventually("it has expired", () -> node.redis("keys", "Evermind:*lost").isBlank());
        }
        assertFalse(Json.flag(proxy.ask("status", "lost"), "locked"));
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::tryLock);
        assertThrows(LockLostException.class, lock::unlock);
        lock.lock();
        lock.unlock();
    }
}
