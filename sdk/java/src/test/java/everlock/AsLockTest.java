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
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.extension.RegisterExtension;

class AsLockTest {
    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(3);
    private int counter;

    @BeforeAll
    static void killANode() throws Exception {
        for (Mode mode : Mode.values()) {
            SHARED.servers(mode).nodes.get(0).kill();
        }
    }

    @InBothModes
    void fiftyThreadsEnterItTwiceEach(Mode mode) throws Exception {
        Everlock locks = SHARED.gateway(mode).client();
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

    @InBothModes
    void otherThreadsNeitherEnterNorUnlockIt(Mode mode) throws Exception {
        Everlock locks = SHARED.gateway(mode).client();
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

    @InBothModes
    void onlyTwoMethodsCanBeInterrupted(Mode mode) throws Exception {
        var gateway = SHARED.gateway(mode);
        Everlock locks = gateway.client();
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
        eventually("it waits", () -> Json.number(gateway.ask("status", "interrupted"), "queueLength") > 0);
        thread.interrupt();
        Thread.sleep(300);
        assertFalse(waiter.isDone());
        lock.unlock();
        assertTrue(waiter.get());
    }

    @InBothModes
    void aLostLockIsNotEnteredAgain(Mode mode) throws Exception {
        var gateway = SHARED.gateway(mode);
        Everlock locks = gateway.client();
        var lock = locks.mutex("lost").asLock();
        lock.lock();
        gateway.ask("revoke", "lost");
        // While the key has expired on only one of the two running nodes, the status has no quorum.
        for (var node : SHARED.servers(mode).nodes.subList(1, 3)) {
            eventually("it has expired", () -> node.redis("keys", "Evermind:*lost").isBlank());
        }
        assertFalse(Json.flag(gateway.ask("status", "lost"), "locked"));
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::tryLock);
        assertThrows(LockLostException.class, lock::unlock);
        lock.lock();
        lock.unlock();
    }
}
