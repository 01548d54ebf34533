package everlock;

import static everlock.Contender.outcome;
import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static java.time.Duration.ofMinutes;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.Contender.Calls;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;
import org.redisson.api.RLock;

/** Each test plays one story on both libraries. README.md lists the differences that they show. */
@ParameterizedClass
@EnumSource(Mode.class)
class RedissonDifferencesTest {
    private static Servers servers;
    private static Contender redisson;
    private static final Map<Mode, Gateway> GATEWAYS = new EnumMap<>(Mode.class);

    private final Mode mode;
    private final Gateway gateway;
    private final Contender everlock;

    private interface Story {
        Object play(Contender library, String name) throws Exception;
    }

    RedissonDifferencesTest(Mode mode) {
        this.mode = mode;
        gateway = GATEWAYS.get(mode);
        everlock = Contender.everlock(gateway.client());
    }

    @BeforeAll
    static void start() throws Exception {
        servers = new Servers(1);
        for (Mode mode : Mode.values()) {
            GATEWAYS.put(mode, servers.gateway(mode));
        }
        redisson = Contender.redisson(servers.nodes.get(0));
    }

    @AfterAll
    static void stop() {
        redisson.close();
        servers.close();
    }

    @Test
    void someMethodsAreMissing() {
        var ours = Arrays.stream(ThreadLock.class.getMethods()).map(Method::getName).collect(Collectors.toSet());
        assertEquals(List.of("addListener", "forceUnlock", "isHeldByThread", "remainTimeToLive", "removeListener",
                "setLeaseTimeIfNotSet", "updateLeaseTime"),
                Arrays.stream(RLock.class.getMethods()).map(Method::getName)
                        .filter(name -> !ours.contains(name) && !name.endsWith("Async")).distinct().sorted().toList());
    }

    @Test
    void theLockOfADeadHolderEndsSooner() throws Exception {
        differ("[true, true]", "[false, true]", (library, name) -> {
            library.lock(name).lock(1, HOURS);
            library.lock(name + 1).lock();
            // Without a leaseTime, both have 30 s on one primary.
            long renewed = library.expiry(name + 1);
            return List.of(library.expiry(name) > 3_000_000, 20_000 < renewed && renewed <= 30_000);
        });
    }

    @Test
    void aNestedLeaseDoesNotShortenTheLock() throws Exception {
        differ("[false, true]", "[true, true]", (library, name) -> {
            List<Calls> locks = List.of(library.lock(name), library.lock(name + 1));
            locks.get(0).lock(1, HOURS);
            locks.get(1).lock();
            locks.forEach(lock -> lock.lock(20, MILLISECONDS));
            Thread.sleep(500);
            return locks.stream().map(Calls::isHeldByCurrentThread).toList();
        });
    }

    @Test
    void aNestedCallWithoutALeaseDoesNotLiftTheLimit() throws Exception {
        differ("true", "false", (library, name) -> {
            Calls lock = library.lock(name);
            lock.lock(5, SECONDS);
            library.lock(name).lock();
            Thread.sleep(5_500);
            return lock.isHeldByCurrentThread();
        });
    }

    @Test
    void aNestedUnlockDoesNotBeginTheLeaseAgain() throws Exception {
        differ("true", "false", (library, name) -> {
            Calls lock = library.lock(name);
            lock.lock(9, SECONDS);
            lock.lock(9, SECONDS);
            Thread.sleep(4_000);
            long before = library.expiry(name);
            lock.unlock();
            return library.expiry(name) > before + 500;
        });
    }

    @Test
    void leasesAndNamesHaveBounds() throws Exception {
        String refused = "IllegalArgumentException";
        differ("[true, true]", List.of(refused, refused).toString(), (library, name) -> List.of(
                outcome(() -> library.lock(name).tryLock(0, 9, MILLISECONDS)),
                outcome(() -> library.lock(name + "x".repeat(512)).tryLock())));
    }

    @Test
    void anInterruptedThreadUsesTheLockAsInTheJdk() throws Exception {
        differ("[RedisException, RedisException]", "[true, InterruptedException]", (library, name) -> {
            // Redisson notices the flag only while it waits for a reply. So each call is repeated until one is slow.
            String untimed = "true";
            String timed = "true";
            for (int i = 0; i < 20 && (untimed.equals("true") || timed.equals("true")); i++) {
                Calls lock = library.lock(name + i);
                Thread.currentThread().interrupt();
                untimed = untimed.equals("true") ? outcome(lock::tryLock) : untimed;
                Thread.currentThread().interrupt();
                timed = timed.equals("true") ? outcome(() -> lock.tryLock(1, SECONDS)) : timed;
            }
            Thread.interrupted();
            return List.of(untimed, timed);
        });
    }

    @Test
    void aLossIsNoticedAtTheNextRenewal() throws Exception {
        Contender slow = new Contender(ThreadLock.class,
                name -> gateway.client().mutex(name).lease(ofMinutes(5)).asThreadLock(),
                null, null, null);
        differ(redisson, slow, "[false, IllegalMonitorStateException]", "[true, IllegalMonitorStateException]",
                (library, name) -> {
                    Calls lock = library.lock(name);
                    lock.lock();
                    assertEquals("1", servers.nodes.get(0).redis("DEL", name, "Evermind:anonymous:" + name));
                    return List.of(lock.isHeldByCurrentThread(), outcome(() -> {
                        lock.unlock();
                        return null;
                    }));
                });
    }

    @Test
    void aReaderDoesNotWaitForItself() throws Exception {
        differ("TimeoutException", "ExecutionException", (library, name) -> {
            var upgrade = new FutureTask<>(() -> {
                library.reader(name).lock();
                library.writer(name).lockInterruptibly();
                return null;
            });
            new Thread(upgrade).start();
            eventually("it reads", () -> library.reader(name).isLocked());
            try {
                return outcome(() -> upgrade.get(5, SECONDS));
            } finally {
                upgrade.cancel(true);
            }
        });
    }

    @Test
    void aWriterThatStillReadsKeepsReadersOut() throws Exception {
        differ("[true, false, true]", "[false, true, false]", (library, name) -> {
            Calls reader = library.reader(name);
            Calls writer = library.writer(name);
            writer.lock();
            reader.lock();
            writer.unlock();
            return inThread(() -> List.of(reader.isLocked(), writer.isLocked(), reader.tryLock())).get();
        });
    }

    @Test
    void aWriterThatStillReadsCanWriteAgain() throws Exception {
        differ("false", "true", (library, name) -> {
            Calls reader = library.reader(name);
            Calls writer = library.writer(name);
            writer.lock();
            reader.lock();
            writer.unlock();
            assertFalse(writer.isHeldByCurrentThread() || inThread(writer::tryLock).get());
            boolean writes = writer.tryLock();
            reader.unlock();
            // Only the second write lock can keep another thread out now.
            assertEquals(!writes, inThread(reader::tryLock).get());
            return writes;
        });
    }

    @Test
    void theReadLockOfAWriterEndsWithItsTimeLimit() throws Exception {
        differ("[true, true, null]", "[false, false, IllegalMonitorStateException]", (library, name) -> {
            Calls reader = library.reader(name);
            Calls writer = library.writer(name);
            writer.lock(5, SECONDS);
            reader.lock();
            Thread.sleep(5_500);
            boolean reads = reader.isHeldByCurrentThread();
            boolean writes = writer.isHeldByCurrentThread();
            assertEquals(!reads, inThread(() -> writer.tryLock(reads ? 0 : 1, MINUTES)).get());
            return List.of(reads, writes, outcome(() -> {
                reader.unlock();
                return null;
            }));
        });
    }

    @Test
    void theLaterLeaseOfAWriterAndItsReadLockKeepsBoth() throws Exception {
        differ("[true, true]", "[true, true]", (library, name) -> {
            library.writer(name).lock(5, SECONDS);
            library.reader(name).lock(1, HOURS);
            library.writer(name + 1).lock(1, HOURS);
            library.reader(name + 1).lock(5, SECONDS);
            Thread.sleep(5_500);
            assertFalse(inThread(() -> library.writer(name).tryLock() || library.writer(name + 1).tryLock()).get());
            return List.of(name, name + 1).stream().map(it ->
                    library.reader(it).isHeldByCurrentThread() && library.writer(it).isHeldByCurrentThread()).toList();
        });
    }

    @Test
    void aWaitingWriterKeepsNewReadersOut() throws Exception {
        differ("true", "false", (library, name) -> {
            library.reader(name).lock();
            var writer = inThread(() -> library.writer(name).tryLock(1, MINUTES));
            eventually("the writer waits", () -> library == redisson
                    ? !servers.nodes.get(0).redis("PUBSUB", "CHANNELS", "*" + name + "*").isEmpty()
                    : gateway.client().status(name).writersWaiting() > 0);
            boolean reads = inThread(() -> {
                boolean enters = library.reader(name).tryLock();
                if (enters) {
                    library.reader(name).unlock();
                }
                return enters;
            }).get();
            library.reader(name).unlock();
            assertTrue(writer.get());
            return reads;
        });
    }

    @Test
    void theWriteLockIsThePlainLockOfItsName() throws Exception {
        differ("false", "true", (library, name) -> {
            library.writer(name).lock();
            return library.lock(name).tryLock();
        });
    }

    @Test
    void anOutageAndARestartWithoutData() throws Exception {
        try (var own = new Servers(1); var theirs = Contender.redisson(own.nodes.get(0))) {
            Everlock client = own.gateway(mode).client();
            Calls first = theirs.lock("a");
            ThreadLock second = client.mutex("a").lease(ofMinutes(2)).asThreadLock();
            first.lock();
            second.lock();
            own.nodes.get(0).kill();
            assertTrue(outcome(first::isHeldByCurrentThread).matches("\\w*Redis\\w*Exception"));
            assertTrue(outcome(theirs.lock("b")::tryLock).matches("\\w*Redis\\w*Exception"));
            assertTrue(second.isHeldByCurrentThread());
            assertEquals("UnavailableException", outcome(client.getLock("b")::tryLock));

            own.nodes.get(0).restart();
            eventually("Redisson has a second holder", () -> outcome(inThread(first::tryLock)::get).equals("true"));
            eventually("the pause shows", () -> outcome(client.getLock("free")::isLocked).equals("true"));
            assertFalse(inThread(() -> outcome(second::tryLock)).get().equals("true"));
        }
    }

    @Test
    void aClosedClientKeepsItsLocks() throws Exception {
        Contender theirs = Contender.redisson(servers.nodes.get(0));
        differ(theirs, Contender.everlock(gateway.client()), "RedissonShutdownException", "true", (library, name) -> {
            Calls lock = library.lock(name);
            lock.lock();
            library.close();
            return outcome(lock::isHeldByCurrentThread);
        });
    }

    private void differ(String inRedisson, String inEverlock, Story story) throws Exception {
        differ(redisson, everlock, inRedisson, inEverlock, story);
    }

    private static void differ(Contender theirs, Contender ours, String inRedisson, String inEverlock, Story story)
            throws Exception {
        var results = List.of(theirs, ours).stream()
                .map(library -> inThread(() -> story.play(library, UUID.randomUUID().toString()).toString())).toList();
        assertEquals(List.of(inRedisson, inEverlock), List.of(results.get(0).get(), results.get(1).get()));
    }
}
