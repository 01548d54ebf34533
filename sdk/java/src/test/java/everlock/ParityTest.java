package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Each test runs in both modes with the highest maximum lease, and on the double. It has names of its own. */
@Execution(ExecutionMode.SAME_THREAD)
class ParityTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Duration MONTH = Duration.ofDays(31);
    private static final Duration SHORT = Duration.ofMillis(300);

    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1, "--max-lease=12h");

    @Retention(RetentionPolicy.RUNTIME)
    @ParameterizedTest
    @MethodSource("clients")
    @interface OnEach {
    }

    static List<Named<Everlock>> clients() {
        return SHARED.clients();
    }

    @OnEach
    void mutexesExcludeAndShowInTheStatus(Everlock client) throws InterruptedException {
        LockStatus free = client.status("a");
        assertFalse(free.isLocked() || free.note().isPresent() || free.remaining().isPresent(), free.toString());
        assertFalse(free.pausedFor().isPresent() || free.warning().isPresent(), free.toString());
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

    @OnEach
    void permitsAndReadersShare(Everlock client) throws InterruptedException {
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

    @OnEach
    void tokensNeedMoreThanAnInt(Everlock client) throws Exception {
        try (Held held = client.mutex("token").acquire()) {
            assertEquals(16, Long.toString(held.token()).length());
        }
    }

    @OnEach
    void theLimitsOfEveryProxyApply(Everlock client) throws Exception {
        Duration lease = Duration.ofHours(12);
        Lock lock = client.mutex("limits");
        assertThrows(IllegalArgumentException.class, lock.lease(lease.plusMillis(1))::acquire);
        assertThrows(IllegalArgumentException.class, lock.minHold(MONTH.plusMillis(1))::acquire);
        assertThrows(IllegalArgumentException.class, client.mutex("limits", names(100))::acquire);
        try (Held held = client.mutex("limits", names(99)).lease(lease).minHold(MONTH).acquire()) {
            assertEquals(100, held.tokens().size());
            assertTrue(Set.copyOf(held.tokens().values()).size() > 1);
            assertEquals(lease.toMinutes(), held.remaining().toMinutes(), 15);
        }
    }

    @OnEach
    void aWaitOutlastsAMinimumHold(Everlock client) throws Exception {
        Lock job = client.mutex("outlasted").minHold(SHORT);
        for (int run = 0; run < 3; run++) {
            job.tryAcquire(PATIENCE).orElseThrow().close();
        }
        job.acquire().close();
        eventually("short waits add up", () -> {
            Optional<Held> turn = job.tryAcquire(SHORT.dividedBy(3));
            turn.ifPresent(Held::close);
            return turn.isPresent();
        });
    }

    @OnEach
    void aWaitOutlastsAMaximumHold(Everlock client) throws Exception {
        var lost = new CountDownLatch(1);
        Held stuck = client.mutex("stuck").lease(Duration.ofSeconds(2)).maxHold(SHORT).acquire();
        stuck.onLost(lost::countDown);
        client.mutex("stuck").acquire(PATIENCE).close();
        assertTrue(lost.await(1, TimeUnit.MINUTES));
        assertEquals(Duration.ZERO, stuck.remaining());
        assertThrows(LockLostException.class, stuck::close);
    }

    @OnEach
    void aQueueKeepsItsOrder(Everlock client) throws Exception {
        Lock lock = client.mutex("queue").fifo();
        Held first = lock.acquire();
        var turns = new ArrayList<Future<Long>>();
        while (turns.size() < 5) {
            turns.add(takeInThread(lock));
            eventually("the queue grows", () -> client.status("queue").queueLength() == turns.size());
        }
        first.close();
        for (int i = 1; i < turns.size(); i++) {
            assertTrue(turns.get(i - 1).get() < turns.get(i).get());
        }
    }

    @OnEach
    void aWaitingWriterKeepsLaterReadersOut(Everlock client) throws Exception {
        for (Lock lock : List.of(client.writeLock("book"), client.mutex("index", "book"))) {
            Held reader = client.readLock("book").acquire();
            Future<Long> writer = takeInThread(lock);
            eventually("the writer shows", () -> client.status("book").writersWaiting() == 1);
            eventually("a reader is refused", () -> isRefused(client.readLock("book")));
            assertFalse(writer.isDone());
            reader.close();
            writer.get();
        }
    }

    @OnEach
    void aWaitForAllPermitsKeepsLaterRequestsOut(Everlock client) throws Exception {
        Lock permit = client.semaphore("pool", 2);
        Held one = permit.acquire();
        Future<Long> all = takeInThread(permit.take(2));
        eventually("a permit is refused", () -> isRefused(permit));
        one.close();
        assertTrue(all.get() > one.token());
    }

    @OnEach
    void anInterruptionEndsRequestsButNoRelease(Everlock client) throws Exception {
        Held held = client.mutex("interrupted").acquire();
        Thread.currentThread().interrupt();
        held.close();
        assertThrows(InterruptedException.class, client.mutex("interrupted")::acquire);
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> client.status("interrupted"));
        assertFalse(client.status("interrupted").isLocked());
    }

    @OnEach
    void onlyTheLockOfTheJdkIsReentrant(Everlock client) throws Exception {
        var lock = client.mutex("jdk").asLock();
        lock.lock();
        lock.lockInterruptibly();
        lock.unlock();
        assertThrows(ContendedException.class, () -> client.mutex("jdk").acquire(Duration.ZERO));
        assertFalse(inThread(lock::tryLock).get());
        lock.unlock();
        assertFalse(client.status("jdk").isLocked());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @OnEach
    void aJobOfShedLockIsExtendedWithinTheLimit(Everlock client) throws Exception {
        var provider = new EverlockLockProvider(client);
        var job = new LockConfiguration(Instant.now(), "job", HOUR, HOUR);
        var lock = provider.lock(job).orElseThrow();
        assertThrows(IllegalArgumentException.class, () -> lock.extend(MONTH.plusDays(1), HOUR));
        lock.extend(HOUR.multipliedBy(2), HOUR).orElseThrow().unlock();
        assertTrue(provider.lock(job).isEmpty());
        assertEquals(60, client.status("job").remaining().orElseThrow().toMinutes(), 2);
    }

    private static String[] names(int count) {
        return IntStream.range(0, count).mapToObj(Integer::toString).toArray(String[]::new);
    }

    private static boolean isRefused(Lock lock) throws InterruptedException {
        Optional<Held> held = lock.tryAcquire();
        held.ifPresent(Held::close);
        return held.isEmpty();
    }

    private static Future<Long> takeInThread(Lock lock) {
        return inThread(() -> {
            try (Held held = lock.acquire()) {
                return held.token();
            }
        });
    }
}
