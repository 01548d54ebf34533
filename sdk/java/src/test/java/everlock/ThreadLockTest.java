package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** What the reentrant locks do beyond the calls that {@link RedissonTest} compares. */
class ThreadLockTest {
    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1, "--max-lease=12h");

    private final String name = UUID.randomUUID().toString();

    static List<Named<Everlock>> clients() {
        return SHARED.clients();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aThreadMixesAllReentrantLocksOfOneName(Everlock locks) throws Exception {
        var strict = locks.mutex(name).asLock();
        var writer = locks.getReadWriteLock(name).writeLock();
        var reader = locks.getReadWriteLock(name).readLock();
        for (var order : List.of(List.of(strict, writer, reader), List.of(locks.getLock(name), reader, strict))) {
            for (var lock : order) {
                assertTrue(lock.tryLock());
            }
            assertEquals(writer.token(), reader.token());
            for (var lock : order) {
                assertFalse(inThread(reader::tryLock).get());
                lock.unlock();
            }
            assertFalse(writer.isLocked() || reader.isLocked());
        }
        assertEquals(0, locks.entries().size());
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aReaderLearnsAtOnceThatItCannotWrite(Everlock locks) throws Exception {
        var both = locks.getReadWriteLock(name);
        try (var warnings = LoggedWarnings.about(name)) {
            both.readLock().lock();
            assertFalse(both.writeLock().tryLock(1, HOURS));
            assertLinesMatch(List.of(".*a reader can't become a writer: unlock the read lock first.*"), warnings.lines);
        }
        assertThrows(IllegalStateException.class, both.writeLock()::lock);
        assertThrows(IllegalStateException.class, locks.mutex(name).asLock()::lockInterruptibly);
        assertThrows(IllegalMonitorStateException.class, both.writeLock()::unlock);
        both.readLock().unlock();
        assertTrue(both.writeLock().tryLock());
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aReaderEntersAgainWhileAWriterWaits(Everlock locks) throws Exception {
        var both = locks.getReadWriteLock(name);
        both.readLock().lock();
        var writer = inThread(() -> both.writeLock().tryLock(1, MINUTES));
        eventually("the writer waits", () -> locks.status(name).writersWaiting() > 0);
        assertTrue(both.readLock().tryLock());
        both.readLock().unlock();
        assertFalse(writer.isDone());
        both.readLock().unlock();
        assertTrue(writer.get());
    }

    /** The lease is so long that the thread would wait for its own revoked lock unless it released that. */
    @InBothModes
    void aRevokedLockIsForgottenWithAWarning(Mode mode) throws Exception {
        var gateway = SHARED.gateway(mode);
        ThreadLock lock = gateway.client().mutex(name).lease(ofHours(1)).asThreadLock();
        lock.lock();
        long first = lock.token();
        gateway.ask("revoke", name);
        var error = assertThrows(IllegalMonitorStateException.class, () -> lock.setTimeLimit(ofHours(2)));
        assertInstanceOf(LockLostException.class, error.getCause());
        assertEquals(0, lock.getHoldCount());
        assertThrows(IllegalMonitorStateException.class, lock::token);
        try (var warnings = LoggedWarnings.about(name)) {
            assertTrue(lock.tryLock());
            assertLinesMatch(List.of(".*the lock is lost: .*revoked.* has not unlocked it.*"), warnings.lines);
        }
        assertTrue(lock.token() > first);
        lock.unlock();
        assertFalse(lock.isLocked());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void aLockAtItsTimeLimitIsForgottenInSilence() throws Exception {
        var fake = new FakeEverlock();
        var both = fake.client().getReadWriteLock(name);
        try (var warnings = LoggedWarnings.about(name)) {
            for (ThreadLock lock : List.of(both.readLock(), both.writeLock())) {
                lock.lock(1, MINUTES);
                long first = lock.token();
                fake.advance(ofMinutes(1));
                assertFalse(lock.isHeldByCurrentThread());
                assertTrue(lock.tryLock(0, 1, MINUTES) && lock.token() > first);
                lock.setTimeLimit(ofMinutes(2));
                fake.advance(ofMinutes(1));
                assertEquals(1, lock.getHoldCount());
                fake.advance(ofMinutes(1));
                var error = assertThrows(IllegalMonitorStateException.class, lock::unlock);
                assertTrue(assertInstanceOf(LockLostException.class, error.getCause()).isTimeLimit());
            }
            assertEquals(List.of(), warnings.lines);
        }
    }

    @Test
    void asLockStaysStrictBesideTheLockThatForgets() {
        var fake = new FakeEverlock();
        var strict = fake.client().mutex(name).asLock();
        ThreadLock lock = fake.client().getLock(name);
        strict.lock();
        fake.lose(name);
        assertTrue(assertThrows(LockLostException.class, strict::tryLock).getMessage().contains("getLock(name)"));
        assertTrue(lock.tryLock());
        assertThrows(LockLostException.class, strict::unlock);
        assertTrue(lock.isHeldByCurrentThread());

        fake.lose(name);
        assertTrue(strict.tryLock());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertTrue(lock.isLocked());
        strict.unlock();
    }

    @Test
    void locksThatNobodyUnlocksDoNotFillTheMemory() throws Exception {
        var fake = new FakeEverlock();
        ThreadLock kept = fake.client().getLock("kept");
        kept.lock();
        for (int i = 0; i < 5_000; i++) {
            assertTrue(fake.client().getLock("once:" + i).tryLock(0, 1, SECONDS));
            fake.advance(ofSeconds(1));
        }
        assertTrue(fake.client().entries().size() <= 1_024);
        assertTrue(kept.isHeldByCurrentThread());
    }

    @InBothModes
    void itHasTheSettingsOfItsMutex(Mode mode) throws Exception {
        var gateway = SHARED.gateway(mode);
        Everlock locks = gateway.builder().prefix("staging").build();
        ThreadLock lock = locks.mutex(name, name + "2").note("import").asThreadLock();
        assertEquals(name, lock.getName());
        Held second = locks.mutex(name + "2").acquire();
        assertTrue(lock.isLocked());
        second.close();
        lock.lock();
        assertEquals("import", gateway.client().status("staging:" + name).note().orElseThrow());
        lock.unlock();
        assertThrows(IllegalArgumentException.class, locks.readLock(name)::asThreadLock);
        assertThrows(IllegalArgumentException.class, locks.semaphore(name, 2)::asThreadLock);
        assertThrows(IllegalArgumentException.class, locks.mutex(name, "other")::asReadWriteLock);
        assertThrows(IllegalArgumentException.class, locks.mutex(name).minHold(ofHours(1))::asReadWriteLock);
    }

    /** Each case provokes the warning, and then does what that says. */
    @Test
    void theAdviceForNestedLocksWorks() throws Exception {
        Everlock locks = new FakeEverlock().client();
        Lock mutex = locks.mutex(name);
        Lock reader = locks.readLock(name);
        Lock permit = locks.semaphore(name, 1);

        assertAdvice(mutex, mutex, "use asThreadLock() for both");
        assertNests(mutex.asThreadLock(), mutex.asThreadLock());
        assertAdvice(mutex, reader, "use getReadWriteLock(name) for both");
        assertNests(locks.getReadWriteLock(name).writeLock(), locks.getReadWriteLock(name).readLock());
        assertAdvice(locks.mutex(name, "other"), mutex, "give all names to the outer one");
        assertAdvice(reader, mutex, "release the read lock first");
        assertAdvice(permit, mutex, "give each a name of its own");
        assertAdvice(permit, permit, "get all permits at once with take(count)");
        assertEquals(2, locks.semaphore(name, 2).take(2).acquire().permits().size());
    }

    private void assertAdvice(Lock outer, Lock inner, String advice) throws InterruptedException {
        Held held = outer.acquire();
        try (var warnings = LoggedWarnings.about(name)) {
            while (warnings.lines.isEmpty()) {
                assertTrue(inner.tryAcquire(ofMillis(20)).isEmpty());
            }
            assertTrue(warnings.lines.get(0).endsWith(advice), warnings.lines.toString());
        }
        held.close();
    }

    private static void assertNests(ThreadLock outer, ThreadLock inner) {
        assertTrue(outer.tryLock() && inner.tryLock());
        inner.unlock();
        outer.unlock();
    }
}
