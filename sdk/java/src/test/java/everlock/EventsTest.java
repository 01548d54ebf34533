package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofDays;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Moment;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/** The hook, for each way to a lock. The tests share their servers, and each has its own prefix. */
class EventsTest {
    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1);

    private final String prefix = UUID.randomUUID().toString();
    private final List<LockEvent> events = new CopyOnWriteArrayList<>();
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private Everlock locks;

    @ParameterizedTest
    @ValueSource(strings = {"proxy", "direct", "double"})
    void eachWaitAndEachHoldHasOneEvent(String service) throws Exception {
        connect(service, this::record);
        Held held = locks.mutex("b", "a").note("web-1").acquire();
        assertTrue(locks.semaphore("a", 2).tryAcquire().isEmpty());
        held.close();
        held.close();
        List<LockEvent> all = expect("acquired b", "refused a contended", "released b");
        var token = OptionalLong.of(held.token());
        assertEquals(List.of(token, OptionalLong.empty(), token), all.stream().map(LockEvent::token).toList());
        assertEquals(List.of("", "web-1", ""), all.stream().map(event -> event.holder().orElse("")).toList());
    }

    @InBothModes
    void theDurationsAreThoseOfTheWaitAndOfTheHold(Mode mode) throws Exception {
        connect(mode, this::record);
        Moment began = Moment.now();
        Held held = locks.mutex("a").acquire();
        assertTrue(locks.mutex("a").tryAcquire(ofMillis(100)).isEmpty());
        held.close();
        long[] took = events.stream().mapToLong(event -> event.duration().toMillis()).toArray();
        assertTrue(50 < took[1] && took[1] <= took[2] && took[0] + took[2] <= began.elapsed(), events.toString());
        events.clear();

        var fake = new FakeEverlock(this::record);
        held = fake.client().mutex("a").minHold(ofMinutes(5)).acquire();
        fake.advance(ofMinutes(2));
        held.close();
        fake.client().mutex("a").acquire(ofDays(1)).close();
        assertEquals(List.of(ZERO, ofMinutes(2), ofMinutes(3), ZERO),
                events.stream().map(LockEvent::duration).toList());
    }

    @ParameterizedTest
    @ValueSource(strings = {"proxy", "direct", "double"})
    void interruptionsMistakesAndManualLocksHaveNoEvents(String service) throws Exception {
        connect(service, this::record);
        ManualGrant grant = locks.manual().acquire("a", ofMinutes(1));
        assertThrows(ContendedException.class, () -> locks.manual().acquire("a", ofMinutes(1), ZERO));
        assertThrows(IllegalArgumentException.class, locks.mutex("b").lease(ofDays(1))::acquire);
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, locks.mutex("a")::acquire);
        locks.manual().release("a", grant.owner());
        expect();
    }

    @Test
    void aRefusalHasTheCodeOfTheProxy() throws Exception {
        var limited = SHARED.servers(Mode.PROXY).proxy("--identity-rate=1");
        locks = Everlock.builder().urls(limited.url()).prefix(prefix).onEvent(this::record).build();
        assertThrows(UnavailableException.class, () -> {
            while (true) {
                events.clear();
                locks.mutex("a").acquire(ZERO).close();
            }
        });
        expect("refused a too_many_requests");
    }

    @InBothModes
    void aRefusalInAnOutageIsUnavailable(Mode mode) throws Exception {
        var doomed = SHARED.servers(mode).gateway(mode);
        locks = doomed.builder().prefix(prefix).onEvent(this::record).build();
        locks.status("a");
        doomed.kill();
        assertThrows(UnavailableException.class, locks.getLock("a")::tryLock);
        assertThrows(LockException.class, () -> new EverlockLockProvider(locks).lock(job(PATIENCE)));
        expect("refused a unavailable", "refused job unavailable");

        var fake = new FakeEverlock(this::record);
        fake.setUnavailable(true);
        assertThrows(UnavailableException.class, fake.client().mutex("a")::acquire);
        expect("refused a unavailable");
    }

    @ParameterizedTest
    @ValueSource(strings = {"proxy", "direct", "double"})
    void reentrantLocksReportOnlyTheirOutermostHold(String service) throws Exception {
        connect(service, this::record);
        var both = locks.getReadWriteLock("shop:a");
        for (var lock : List.of(locks.getLock("shop:a"), locks.mutex("shop:a").asLock(), both.readLock(),
                both.writeLock(), new EverlockLockRegistry(locks, "shop").obtain("a"))) {
            lock.lock();
            assertTrue(lock.tryLock(1, SECONDS));
            lock.unlock();
            expect("acquired shop:a");
            lock.unlock();
            expect("released shop:a");

            ManualGrant rival = locks.manual().acquire("shop:a", ofMinutes(1));
            assertFalse(lock.tryLock() || lock.tryLock(0, SECONDS));
            expect("refused shop:a contended", "refused shop:a contended");
            locks.manual().release("shop:a", rival.owner());
        }
    }

    @InBothModes
    void aLossIsReportedOnceByTheCallerAndNotByTheTimer(Mode mode) throws Exception {
        connect(mode, this::record);
        Held asked = locks.mutex("asked").timeLimit(ofSeconds(1)).acquire();
        Held closed = locks.mutex("closed").timeLimit(ofSeconds(1)).acquire();
        ThreadLock skipped = locks.getLock("skipped");
        skipped.lock(1, SECONDS);
        expect("acquired asked", "acquired closed", "acquired skipped");
        inThread(() -> {
            eventually("all are lost", () -> !asked.isValid() && !closed.isValid() && !skipped.isLocked());
            return null;
        }).get();
        expect();

        assertFalse(asked.isValid());
        assertEquals(asked.token(), expect("lost asked").get(0).token().orElseThrow());
        assertThrows(LockLostException.class, asked::close);
        assertThrows(LockLostException.class, closed::close);
        assertFalse(skipped.isHeldByCurrentThread());
        expect("lost closed", "lost skipped");
        skipped.lock();
        skipped.unlock();
        expect("acquired skipped", "released skipped");
    }

    @InBothModes
    void aLossThatOnlyTheReleaseShowsIsNoRelease(Mode mode) throws Exception {
        connect(mode, this::record);
        Held held = locks.mutex("a").lease(ofMinutes(5)).acquire();
        var node = SHARED.servers(mode).nodes.get(0);
        node.redis("KEYS", "Evermind*" + prefix + ":a").lines()
                .forEach(key -> assertDoesNotThrow(() -> node.redis("DEL", key)));
        assertThrows(LockLostException.class, held::close);
        expect("acquired a", "lost a");
    }

    @Test
    void aLostLockThatItsThreadNeverAsksForIsReportedWhenTheClientForgetsIt() throws Exception {
        var fake = new FakeEverlock(this::record);
        inThread(fake.client().getLock("forgotten")::tryLock).get();
        fake.lose("forgotten");
        for (int name = 0; name < 1_024; name++) {
            fake.client().getLock("" + name).lock();
        }
        assertEquals(List.of("forgotten"),
                events.stream().filter(event -> event.kind().equals("lost")).map(LockEvent::name).toList());
    }

    @ParameterizedTest
    @ValueSource(strings = {"proxy", "direct", "double"})
    void aSkippedJobIsRefusedAndAnExtensionIsNoNewHold(String service) {
        connect(service, this::record);
        var provider = new EverlockLockProvider(locks);
        SimpleLock lock = provider.lock(job(PATIENCE)).orElseThrow();
        assertEquals(Optional.empty(), provider.lock(job(PATIENCE)));
        lock.extend(PATIENCE, ZERO).orElseThrow().unlock();
        List<LockEvent> all = expect("acquired job", "refused job contended", "released job");
        assertTrue(all.get(0).token().orElseThrow() > 0 && all.get(1).holder().isPresent(), all.toString());
        assertEquals(all.get(0).token(), all.get(2).token());
    }

    @InBothModes
    void aJobThatOutlastsItsLockIsLost(Mode mode) throws Exception {
        connect(mode, this::record);
        SimpleLock lock = new EverlockLockProvider(locks).lock(job(ofSeconds(2))).orElseThrow();
        Thread.sleep(2_100);
        lock.unlock();
        expect("acquired job", "lost job");
    }

    /** The test's thread stands for that of a KeepAliveLockProvider. */
    @InBothModes
    void aHookThatBlocksDoesNotStopTheThreadThatExtendsJobs(Mode mode) throws Exception {
        var mayReturn = new CompletableFuture<Void>();
        connect(mode, event -> {
            events.add(event);
            if (event.kind().equals("lost")) {
                mayReturn.orTimeout(PATIENCE.toSeconds(), SECONDS).join();
            }
        });
        SimpleLock lock = inThread(() -> new EverlockLockProvider(locks).lock(job(ofMinutes(5)))).get().orElseThrow();
        SHARED.gateway(mode).ask("revoke", prefix + ":job");
        assertEquals(Optional.empty(), lock.extend(ofMinutes(5), ZERO));
        eventually("the hook runs", () -> events.size() == 2);
        assertTrue(mayReturn.complete(null));
        expect("acquired job", "lost job");
    }

    @InBothModes
    void aLockedMethodReportsToTheHookOfTheBuilderAndToEachBeanOnce(Mode mode) {
        LockHook shared = this::record;
        var kinds = new ArrayList<String>();
        connect(mode, shared);
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean(Everlock.class, () -> locks);
            context.registerBean("shared", LockHook.class, () -> shared);
            context.registerBean("broken", LockHook.class, () -> event -> Optional.empty().orElseThrow());
            context.registerBean("last", LockHook.class, () -> event -> kinds.add(event.kind()));
            context.register(EverlockAutoConfiguration.class, Gate.class);
            context.refresh();
            context.getBean(Gate.class).open(() -> context.getBean(Gate.class).open(() -> expect("acquired gate")));
            expect("released gate");
            assertEquals(List.of("acquired", "released"), kinds);
        }
    }

    @InBothModes
    @Execution(ExecutionMode.SAME_THREAD)
    void aHookThatThrowsChangesNoResult(Mode mode) throws Exception {
        connect(mode, event -> {
            throw event.kind().equals("acquired") ? new NoClassDefFoundError("exporter") : new AssertionError("bug");
        });
        try (var warnings = LoggedWarnings.about("throwing-hook")) {
            try (Held held = locks.mutex("throwing-hook").acquire()) {
                assertTrue(locks.mutex("throwing-hook").tryAcquire().isEmpty() && held.isValid());
            }
            assertFalse(locks.status("throwing-hook").isLocked());
            assertLinesMatch(Stream.of("acquired: .*Error: exporter", "refused: .*bug", "released: .*bug")
                    .map(it -> "\"throwing-hook\": the hook has failed for the event " + it + " at .*EventsTest.*")
                    .toList(), warnings.lines);
        }
    }

    @InBothModes
    void aHookThatBlocksBeyondTheLeaseCostsNoLockAndNoInterruption(Mode mode) throws Exception {
        connect(mode, event -> {
            assertDoesNotThrow(() -> Thread.sleep(event.kind().equals("acquired") ? 6_000 : 1));
            record(event);
        });
        ThreadLock lock = locks.mutex("a").lease(ofSeconds(5)).asThreadLock();
        Thread.currentThread().interrupt();
        lock.lock();
        assertTrue(Thread.interrupted());
        assertTrue(locks.status("a").isLocked());
        lock.unlock();
        expect("acquired a", "released a");
    }

    /** A reentrant lock does not wait for the one whose event it is. */
    @ParameterizedTest
    @ValueSource(strings = {"proxy", "direct", "double"})
    void theLocksOfAHookHaveNoEvents(String service) {
        connect(service, event -> {
            for (String name : List.of("audit", "a")) {
                assertTrue(locks.getLock(name).tryLock());
                locks.getLock(name).unlock();
            }
            record(event);
        });
        locks.getLock("a").lock();
        locks.getLock("a").unlock();
        expect("acquired a", "released a");
    }

    private void connect(String service, LockHook hook) {
        if (service.equals("double")) {
            locks = new FakeEverlock(hook).client();
        } else {
            connect(service.equals("proxy") ? Mode.PROXY : Mode.DIRECT, hook);
        }
    }

    private void connect(Mode mode, LockHook hook) {
        locks = SHARED.gateway(mode).builder().prefix(prefix).onEvent(hook).build();
    }

    private void record(LockEvent event) {
        threads.add(Thread.currentThread());
        events.add(event);
    }

    /** Compares the events since its last call, which must have come in this thread, and returns them. */
    private List<LockEvent> expect(String... lines) {
        List<LockEvent> all = List.copyOf(events);
        events.clear();
        assertEquals(List.of(lines), all.stream()
                .map(it -> (it.kind() + " " + it.name() + " " + it.reason().orElse("")).strip()).toList());
        threads.forEach(thread -> assertEquals(Thread.currentThread(), thread));
        return all;
    }

    private static LockConfiguration job(Duration most) {
        return new LockConfiguration(Instant.now(), "job", most, ZERO);
    }

    static class Gate {
        @Locked(key = "'gate'")
        public void open(Runnable work) {
            work.run();
        }
    }
}
