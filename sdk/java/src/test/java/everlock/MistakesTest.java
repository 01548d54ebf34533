package everlock;

import static java.time.Duration.ofMinutes;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The warnings for mistakes of an application that no lock can correct. */
class MistakesTest {
    private final String name = UUID.randomUUID().toString();
    private final TransactionTemplate transaction = new TransactionTemplate(
            new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:" + name)));

    @ParameterizedTest
    @ValueSource(strings = {"getLock", "asLock", "readLock", "registry", "held", "manual"})
    void aReleaseBeforeTheCommitGetsOneWarning(String kind) {
        Everlock locks = new FakeEverlock().client();
        try (var warnings = LoggedWarnings.about(name)) {
            for (int i = 0; i < 2; i++) {
                inTransaction(() -> switch (kind) {
                    case "getLock" -> use(locks.getLock(name));
                    case "asLock" -> use(locks.mutex(name).asLock());
                    case "readLock" -> use(locks.getReadWriteLock(name).readLock());
                    case "registry" -> use(new EverlockLockRegistry(locks, "shop").obtain(name));
                    case "held" -> use(locks.mutex(name));
                    default -> {
                        locks.manual().release(name, locks.manual().acquire(name, ofMinutes(1)).owner());
                        yield null;
                    }
                });
            }
            assertLinesMatch(List.of(".*released before its thread's transaction committed.*@Locked.*"),
                    warnings.lines);
        }
    }

    @Test
    void aHarmlessReleaseGetsNone() {
        Everlock locks = new FakeEverlock().client();
        ThreadLock lock = locks.getLock(name);
        try (var warnings = LoggedWarnings.about(name)) {
            lock.lock();
            inTransaction(() -> use(lock));
            lock.unlock();
            inTransaction(() -> {
                lock.lock();
                TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                    @Override
                    public void afterCommit() {
                        lock.unlock();
                    }
                });
                return use(locks.semaphore(name + " permits", 2));
            });
            inTransaction(() -> use(locks.mutex(name + " job").minHold(ofMinutes(1))));
            transaction.setReadOnly(true);
            inTransaction(() -> use(lock));
            assertFalse(lock.isLocked());
            assertEquals(List.of(), warnings.lines);
        }
    }

    @InBothModes
    void theLockOfAThreadThatHasEndedStaysAndGetsOneWarning(Mode mode) throws Exception {
        try (var servers = new Servers(1); var warnings = LoggedWarnings.about(name)) {
            var gateway = servers.gateway(mode);
            Lock mutex = gateway.client().mutex(name + " living").lease(ofMinutes(2));
            Everlock locks = mutex.client();
            mutex.asThreadLock().lock();
            runIn("careful", () -> use(locks.getLock(name)));
            runIn("limited", () -> locks.getLock(name + " limited").lock(5, MINUTES));
            runIn("first", locks.mutex(name).lease(ofMinutes(2)).asThreadLock()::lock);
            Servers.eventually("it warns", () -> !warnings.lines.isEmpty());
            runIn("second", locks.mutex(name + " strict").lease(ofMinutes(2)).asLock()::lock);
            Servers.eventually("it warns again", () -> warnings.lines.size() > 1);
            assertLinesMatch(List.of("\\[" + name + "\\]: the thread \"first\" has ended without unlocking .*",
                    ".* strict\\]: the thread \"second\" has ended .*"), warnings.lines);
            assertTrue(locks.status(name).isLocked());
        }
    }

    @InBothModes
    void aRevocationFreesTheLockOfAThreadThatHasEnded(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Lock mutex = gateway.client().mutex(name);
            runIn("careless", mutex.lease(Duration.ofSeconds(3)).asThreadLock()::lock);
            gateway.ask("revoke", name);
            mutex.acquire(Servers.PATIENCE).close();
        }
    }

    private static void runIn(String thread, Runnable work) throws InterruptedException {
        var runner = new Thread(work, thread);
        runner.start();
        runner.join();
    }

    private static Object use(java.util.concurrent.locks.Lock lock) {
        lock.lock();
        lock.unlock();
        return null;
    }

    private static Object use(Lock lock) throws InterruptedException {
        lock.acquire().close();
        return null;
    }

    private void inTransaction(Callable<?> work) {
        transaction.executeWithoutResult(it -> assertEquals("null", Contender.outcome(work)));
    }
}
