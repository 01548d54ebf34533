package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;

/** The registry with Spring Integration 7. {@link SpringLocksCheck} also runs it with version 6, in two processes. */
class LockRegistryTest {
    private final FakeEverlock fake = new FakeEverlock();
    private final EverlockLockRegistry limited = new EverlockLockRegistry(fake.client(), "shop", ofMinutes(1));

    @InBothModes
    void twoRegistriesShareTheLocksOfOneKey(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Everlock locks = gateway.client();
            var first = new EverlockLockRegistry(locks, "shop", ofMinutes(1));
            LockRegistry<?> second = new EverlockLockRegistry(gateway.client(), "shop");
            first.obtain("a").lock();
            assertTrue(first.obtain("a").tryLock());
            assertEquals(2, locks.getLock("shop:a").getHoldCount());
            first.renewLock("a", ofHours(1));
            first.expireUnusedOlderThan(-1);
            assertThrows(TimeoutException.class, () -> second.executeLocked("a", ZERO, () -> 1));
            assertThrows(IllegalStateException.class, second.obtain("a")::unlock);
            assertTrue(new EverlockLockRegistry(locks, "other").obtain("a").tryLock());
            first.obtain("a").unlock();
            first.obtain("a").unlock();
            assertEquals(1, second.executeLocked("a", ZERO, () -> 1));
            gateway.kill();
            var error = assertThrows(CannotAcquireLockException.class, second.obtain("a")::tryLock);
            assertInstanceOf(UnavailableException.class, error.getCause());
        }
    }

    @Test
    void aLockEndsAtItsLimitUnlessAnyThreadRenewsIt() throws Exception {
        var lock = limited.obtain("a");
        assertThrows(IllegalStateException.class, () -> limited.renewLock("a"));
        lock.lock();
        for (int i = 0; i < 3; i++) {
            fake.advance(ofSeconds(50));
            inThread(() -> {
                limited.renewLock("a");
                return null;
            }).get();
        }
        limited.renewLock("a", ofHours(1));
        fake.advance(ofMinutes(59));
        fake.setUnavailable(true);
        assertThrows(CannotAcquireLockException.class, () -> limited.renewLock("a"));
        fake.setUnavailable(false);
        fake.advance(ofMinutes(1));
        assertThrows(IllegalStateException.class, () -> limited.renewLock("a"));
        var error = assertThrows(ConcurrentModificationException.class, lock::unlock);
        assertInstanceOf(LockLostException.class, error.getCause());
    }

    @Test
    void aThreadTakesAnExpiredLockAgain() throws Exception {
        var lock = (DistributedLock) limited.obtain("a");
        lock.lock(ofSeconds(1));
        fake.advance(ofSeconds(1));
        assertFalse(fake.client().status("shop:a").isLocked());
        assertTrue(lock.tryLock(ZERO, ofSeconds(1)));
        fake.advance(ofSeconds(1));
        assertTrue(lock.tryLock(0, SECONDS));
        fake.advance(ofMinutes(1));
        assertTrue(limited.obtain("a").tryLock(0, SECONDS));
        fake.advance(ofMinutes(1));
        assertEquals(List.of(false, true), List.of(lock.tryLock(0, SECONDS), lock.tryLock(0, SECONDS)));
    }

    @Test
    void springInjectsItWithATypeArgument() throws Exception {
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean(EverlockLockRegistry.class, () -> limited);
            context.registerBean(Caller.class);
            context.refresh();
            assertTrue(context.getBean(Caller.class).registry().obtain("a").tryLock(ZERO, ofSeconds(1)));
        }
    }

    record Caller(LockRegistry<DistributedLock> registry) {
    }

    @Test
    void aRenewalSchedulerEndsTheLimits() {
        limited.setRenewalTaskScheduler(new SimpleAsyncTaskScheduler());
        limited.obtain("a").lock();
        limited.renewLock("a");
        fake.advance(ofHours(1));
        assertTrue(fake.client().getLock("shop:a").isHeldByCurrentThread());
    }

    @Test
    void badArgumentsAreRefused() {
        assertThrows(IllegalArgumentException.class, () -> limited.obtain(42));
        assertThrows(IllegalArgumentException.class, () -> limited.renewLock("a", ZERO));
        assertThrows(IllegalArgumentException.class, () -> new EverlockLockRegistry(null, "shop"));
        assertThrows(IllegalArgumentException.class, () -> new EverlockLockRegistry(fake.client(), ""));
        assertThrows(IllegalArgumentException.class, () -> new EverlockLockRegistry(fake.client(), "shop", ZERO));
    }

    /** The name is free at once, so the leader's next check could take it without noticing the loss. */
    @Test
    void aLeaderWithoutARivalLearnsOfEachLoss() throws Exception {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        var initiator = new LockRegistryLeaderInitiator(limited, new DefaultCandidate("id", "leader") {
            @Override
            public void onGranted(Context context) {
                events.add("granted " + fake.client().getLock("shop:leader").isHeldByCurrentThread());
            }

            @Override
            public void onRevoked(Context context) {
                events.add("revoked");
            }
        });
        initiator.setHeartBeatMillis(20);
        initiator.start();
        try {
            for (Runnable loss : List.<Runnable>of(() -> fake.lose("shop:leader"), () -> fake.advance(ofHours(1)))) {
                assertEquals("granted true", events.poll(60, SECONDS));
                loss.run();
                assertEquals("revoked", events.poll(60, SECONDS));
            }
            assertEquals("granted true", events.poll(60, SECONDS));
        } finally {
            initiator.stop();
        }
        eventually("the lock is free", () -> !fake.client().status("shop:leader").isLocked());
    }
}
