package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.together;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Limits;
import everlock.internal.Moment;
import everlock.internal.http.Releases;
import everlock.internal.http.Transport;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.parallel.Isolated;

/** It runs alone, since its load would delay the renewals of other tests. */
@Isolated
class InterruptionTest {
    private static final String SELECTOR = "HttpClient-\\d+-SelectorManager";

    /** The client has a JVM of its own. In this one, the locks of earlier tests may use the shared threads. */
    @InBothModes
    void aThousandInterruptedAcquiresLeaveNothing(Mode mode) throws Exception {
        try (var servers = new Servers(3)) {
            var command = Servers.command(Servers.java(), mode.javaOptions(), getClass().getName(),
                    servers.gateway(mode).url());
            Process client = servers.spawn(command.redirectErrorStream(true));
            var output = Servers.inThread(() -> String.join("\n", client.inputReader().lines().toList()));
            assertEquals(0, client.waitFor(), output.get());
            for (var node : servers.nodes) {
                eventually("no lock is left", () -> node.redis("KEYS", "Evermind:*").isEmpty());
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        // Servers starts the thread of its own HTTP client.
        Class.forName(Servers.class.getName());
        Everlock locks = Clients.builder(arguments[0]).build();
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        Moment began = Moment.now();
        var work = Servers.inThread(() -> {
            interruptAThousand(locks);
            locks.close();
            return null;
        });
        do {
            Thread.sleep(200);
            checkSelectors(before, began);
        } while (!work.isDone());
        work.get();
        awaitOnlySelectors(before);
    }

    /**
     * If a request times out, as on a busy machine, {@link Transport#leave} starts a new HTTP client with a thread. An
     * interruption must start none, so there is none before the shortest timeout, and then at most one in ten seconds.
     */
    private static void checkSelectors(Set<Thread> before, Moment began) {
        List<String> selectors = threadsBesides(before).stream().filter(name -> name.matches(SELECTOR)).toList();
        long sinceTimeout = began.elapsed() - (Releases.TIMEOUT - Limits.MIN_LEASE);
        long allowed = sinceTimeout < 0 ? 0 : 1 + sinceTimeout / 10_000;
        assertTrue(selectors.size() <= allowed, "no timeout explains these threads: " + selectors);
    }

    private static void awaitOnlySelectors(Set<Thread> before) throws InterruptedException {
        for (Moment began = Moment.now(); true; Thread.sleep(200)) {
            List<String> left = threadsBesides(before).stream().filter(name -> !name.matches(SELECTOR)).toList();
            if (left.isEmpty()) {
                return;
            }
            assertTrue(began.elapsed() < Servers.PATIENCE.toMillis(), "threads are left: " + left);
        }
    }

    private static List<String> threadsBesides(Set<Thread> before) {
        return Thread.getAllStackTraces().keySet().stream().filter(it -> !before.contains(it)).map(Thread::getName)
                .filter(name -> !name.startsWith("ForkJoinPool")).sorted().toList();
    }

    private static void interruptAThousand(Everlock locks) throws Exception {
        var names = new AtomicInteger();
        var interrupted = new AtomicInteger();
        together(4, () -> {
            while (interrupted.get() < 1_000) {
                int number = names.incrementAndGet();
                Lock lock = locks.mutex("name" + number / 2).lease(Duration.ofMinutes(5));
                interrupted.addAndGet(isInterruptedAfter(lock, number % 40 * 100_000L) ? 1 : 0);
                // The next one should find a connection, and a proxy that has caught up.
                locks.mutex("free" + number).acquire().close();
            }
            return null;
        });
    }

    private static boolean isInterruptedAfter(Lock lock, long nanos) throws Exception {
        var task = new FutureTask<>(() -> {
            try {
                lock.acquire().close();
                return false;
            } catch (InterruptedException e) {
                return true;
            }
        });
        var thread = new Thread(task);
        thread.start();
        LockSupport.parkNanos(nanos);
        thread.interrupt();
        return task.get();
    }
}
