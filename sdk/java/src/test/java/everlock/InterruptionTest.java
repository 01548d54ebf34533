package everlock;

import static everlock.Servers.eventually;
import static everlock.Servers.together;

import java.time.Duration;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/** It counts threads, so it runs alone. */
@Isolated
class InterruptionTest {
    @Test
    void aThousandInterruptedAcquiresLeaveNothing() throws Exception {
        try (var servers = new Servers(3)) {
            Everlock locks = servers.proxy().client();
            var before = Thread.getAllStackTraces().keySet();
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
            locks.close();
            for (var node : servers.nodes) {
                eventually("no lock is left", () -> node.redis("KEYS", "Evermind:*").isEmpty());
            }
            eventually("no thread is left", () -> Thread.getAllStackTraces().keySet().stream()
                    .allMatch(it -> before.contains(it) || it.getName().matches("(process reaper|ForkJoinPool).*")));
        }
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
