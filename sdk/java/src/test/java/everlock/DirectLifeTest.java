package everlock;

import static everlock.DirectKit.LONG;
import static everlock.DirectKit.builder;
import static everlock.DirectKit.client;
import static everlock.DirectKit.isFree;
import static everlock.DirectKit.url;
import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.DirectKit.Child;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The end of a client with a Redis URL and of its JVM, and what they leave behind. */
class DirectLifeTest {
    private final Servers servers = new Servers(0);
    private final Servers.Server server = servers.redis();

    DirectLifeTest() throws Exception {
    }

    @AfterEach
    void stop() {
        servers.close();
    }

    @ParameterizedTest
    @ValueSource(strings = {"return", "exit"})
    void anExitSendsPendingReleasesButEndsNoLockThatIsHeld(String ending) throws Exception {
        new Child(servers, List.of(), Exit.class, url(server), server.host, server.port, ending).ends();
        List<String> keys = server.redis("KEYS", "Evermind:anonymous:*").lines().filter(key -> !key.contains("~"))
                .toList();
        assertEquals(List.of("Evermind:anonymous:held"), keys);
    }

    @Test
    @EnabledOnOs(OS.LINUX)
    void aClientThatIsClosedOrUnreachableEndsItsThreadsAndConnections() throws Exception {
        new Child(servers, List.of(), Ends.class, url(server), server.host, server.port).ends();
    }

    @Test
    void manyThreadsCallAndCloseAtOnce() throws Exception {
        new Child(servers, List.of(), Closers.class, url(server)).ends();
        assertEquals("", server.redis("KEYS", "Evermind:anonymous:*[0-9]"));
    }

    @Test
    @EnabledOnOs(OS.LINUX)
    void memoryStaysFlat() throws Exception {
        new Child(servers, List.of("-Xms32m", "-Xmx32m", "-XX:+AlwaysPreTouch"), Memory.class, url(server)).ends();
    }

    private static String redis(String[] arguments, String... command) throws Exception {
        return Servers.run("redis-cli", "-h", arguments[1], "-p", arguments[2], List.of(command));
    }

    static final class Exit {
        static void main(String[] arguments) throws Exception {
            Everlock client = builder(arguments[0]).lease(LONG).build();
            client.mutex("held").acquire(PATIENCE);
            client.mutex("released").acquire().close();
            Held late = client.mutex("in a hook").acquire();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                late.close();
                interruptAGrant(client, arguments);
            }));
            Thread.ofPlatform().daemon().start(client.getLock("held")::lock);
            if (arguments[3].equals("exit")) {
                System.exit(0);
            }
        }

        /** The server is busy, so it grants this lock only after the last statement of the program. */
        private static void interruptAGrant(Everlock client, String[] arguments) {
            try {
                String busy = "local began = redis.call('TIME') repeat local now = redis.call('TIME') "
                        + "until (now[1] - began[1]) * 1e6 + now[2] - began[2] > 7e5";
                Servers.command("redis-cli", "-h", arguments[1], "-p", arguments[2], "EVAL", busy, 0).start();
                Thread.sleep(200);
                Thread caller = Thread.currentThread();
                Thread.ofPlatform().start(() -> {
                    LockSupport.parkNanos(100_000_000);
                    caller.interrupt();
                });
                client.mutex("interrupted").acquire().close();
            } catch (InterruptedException | IOException e) {
                IO.println(e);
            }
        }
    }

    static final class Ends {
        static void main(String[] arguments) throws Exception {
            Everlock client = client(arguments[0]);
            client.close();
            assertEquals(0, collectors(), "a client that is closed while it connects");
            for (int i = 0; i < 2; i++) {
                assertTrue(isFree(client, "job"));
                client.close();
                assertEquals(0, collectors());
                awaitEnd(arguments);
            }

            // A lock keeps the connections of a closed client until its release.
            try (Held held = client.mutex("job").acquire()) {
                client.close();
                held.setTimeLimit(LONG);
            }
            leaveUnreachable(arguments[0]);
            awaitEnd(arguments);
            assertTrue(isFree(client, "job"));
        }

        /** The provider refers to its client, as one in a field of the same object does. */
        private static void leaveUnreachable(String url) throws Exception {
            var client = new AtomicReference<Everlock>();
            client.set(builder(url).credentials(_ -> new RedisCredentials("default", "any" + client.hashCode()))
                    .build());
            assertTrue(isFree(client.get(), "job"));
            client.get().getLock("job").lock();
            client.get().getLock("job").unlock();
        }

        private static long collectors() {
            return Thread.getAllStackTraces().keySet().stream()
                    .filter(thread -> thread.getName().equals("everlock-collector")).count();
        }

        private static void awaitEnd(String[] arguments) throws Exception {
            eventually("the threads have ended", () -> {
                System.gc();
                Thread.sleep(200);
                return collectors() == 0
                        && !Servers.run("sh", "-c", "cat /proc/$PPID/task/*/comm; true").contains("everlock-watch");
            });
            eventually("the connections have ended", () -> redis(arguments, "CLIENT", "LIST").lines().count() == 1);
        }
    }

    static final class Closers {
        static void main(String[] arguments) throws Exception {
            Everlock client = client(arguments[0]);
            var numbers = new AtomicInteger();
            var shared = new AtomicReference<>(client.mutex("first").acquire(PATIENCE));
            Servers.together(12, () -> {
                int number = numbers.getAndIncrement();
                for (int round = 0; round < 40; round++) {
                    switch ((number + round) % 4) {
                        case 0 -> client.close();
                        case 1 -> shared.getAndSet(client.mutex(number + "-" + round).acquire(PATIENCE)).close();
                        case 2 -> client.manual().acquire(number + "-" + round + "-manual", LONG, PATIENCE);
                        default -> {
                            Held held = shared.get();
                            held.remaining();
                            held.close();
                            assertFalse(held.isValid() || held.hasReachedTimeLimit());
                        }
                    }
                    // Without other users, each of these ends the port while the next call may begin.
                    if (round > 30) {
                        shared.get().close();
                        client.close();
                    }
                }
                return null;
            });
            shared.get().close();
            client.close();
        }
    }

    static final class Memory {
        private static final int LOCKS = 3_000;

        static void main(String[] arguments) throws Exception {
            try (Everlock client = client(arguments[0])) {
                long[] least = {Long.MAX_VALUE, Long.MAX_VALUE};
                long[] before = after(client, 0);
                // A leak shows in each round, but the compiler and the allocator grow only in some.
                for (int round = 1; round <= 4 && (least[0] > 16 * LOCKS || least[1] > 64 * LOCKS); round++) {
                    long[] now = after(client, round);
                    least = new long[] {Math.min(least[0], now[0] - before[0]), Math.min(least[1], now[1] - before[1])};
                    before = now;
                }
                assertTrue(least[0] <= 16 * LOCKS && least[1] <= 64 * LOCKS, least[0] + " and " + least[1] + " bytes");
            }
        }

        /** Returns the bytes on the heap and those of the process after more locks, each with a new name. */
        private static long[] after(Everlock client, int round) throws Exception {
            var numbers = new AtomicInteger();
            Servers.together(8, () -> {
                for (int number; (number = numbers.getAndIncrement()) < LOCKS;) {
                    client.mutex(round + "-" + number).acquire(PATIENCE).close();
                }
                return null;
            });
            System.gc();
            long heap = ManagementFactory.getMemoryMXBean().getHeapMemoryUsage().getUsed();
            String status = Files.readString(Path.of("/proc/self/status"));
            return new long[] {heap, 1_024 * Long.parseLong(status.replaceAll("(?s).*RssAnon:\\s*(\\d+).*", "$1"))};
        }
    }
}
