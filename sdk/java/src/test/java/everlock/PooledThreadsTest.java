package everlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.io.TempDir;

/** Fifty pooled threads in two processes. They append to one journal, which so has the true order of their steps. */
class PooledThreadsTest {
    private static final int THREADS = 25;

    @InBothModes
    void theyShareTheLocksBesideADeadNode(Mode mode, @TempDir Path folder) throws Exception {
        Path journal = folder.resolve("journal");
        try (var servers = new Servers(3)) {
            var gateways = List.of(servers.gateway(mode), servers.gateway(mode));
            servers.nodes.get(0).kill();
            var processes = new ArrayList<Process>();
            for (var gateway : gateways) {
                var command = Servers.command(Servers.java(), mode.javaOptions(), Workers.class.getName(),
                        gateway.url(), journal);
                processes.add(servers.spawn(command.redirectErrorStream(true)));
            }
            var outputs = processes.stream()
                    .map(it -> Servers.inThread(() -> new String(it.getInputStream().readAllBytes(), UTF_8))).toList();
            for (int i = 0; i < 2; i++) {
                assertEquals(0, processes.get(i).waitFor(), outputs.get(i).get());
            }
        }
        check(Files.readAllLines(journal));
    }

    private static void check(List<String> journal) {
        int readers = 0;
        int writers = 0;
        long token = 0;
        for (String line : journal) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "write" -> {
                    writers++;
                    assertTrue(Long.parseLong(words[1]) > token, line);
                    token = Long.parseLong(words[1]);
                }
                case "written" -> writers--;
                case "read" -> readers++;
                case "seen" -> readers--;
                case "again" -> assertTrue(Long.parseLong(words[2]) > Long.parseLong(words[1]), line);
                default -> assertEquals("ready", line);
            }
            assertTrue(writers == 0 || writers == 1 && readers == 0, "a writer is not alone: " + journal);
        }
        assertEquals(2 + 2 * THREADS * 7, journal.size());
    }

    /** One process. Each thread of its pool runs each task once. */
    static final class Workers {
        private static final ExecutorService POOL = Executors.newFixedThreadPool(THREADS);
        private static final ThreadLocal<ThreadLock> EXPIRED = new ThreadLocal<>();
        private static final ThreadLocal<Long> OLD_TOKEN = new ThreadLocal<>();
        private static final AtomicInteger NUMBERS = new AtomicInteger();
        private static Everlock locks;
        private static FileOutputStream journal;

        private Workers() {
        }

        public static void main(String[] arguments) throws Exception {
            locks = Clients.builder(arguments[0]).build();
            journal = new FileOutputStream(arguments[1], true);
            try {
                note("ready");
                Servers.eventually("both processes run", () -> Files.readAllLines(Path.of(arguments[1])).size() >= 2);
                inEachThread(Workers::writeAndRead);
                inEachThread(Workers::expireWithoutUnlock);
                inEachThread(Workers::takeAgain);
            } finally {
                POOL.shutdownNow();
            }
        }

        private static void inEachThread(Callable<Void> task) throws Exception {
            var all = new CyclicBarrier(THREADS);
            for (var result : POOL.invokeAll(Collections.<Callable<Void>>nCopies(THREADS, () -> {
                all.await();
                return task.call();
            }))) {
                result.get();
            }
        }

        private static Void writeAndRead() throws Exception {
            Lock mutex = locks.mutex("shared").lease(Duration.ofMinutes(1));
            ThreadReadWriteLock both = mutex.asReadWriteLock();
            work(both.readLock(), both.readLock(), "read", "seen");
            work(mutex.asThreadLock(), mutex.asLock(), "write", "written");
            work(both.writeLock(), both.readLock(), "write", "written");
            return null;
        }

        /** The work comes after the inner unlock, which must not have released the lock. */
        private static void work(ThreadLock outer, java.util.concurrent.locks.Lock inner, String begin, String end)
                throws Exception {
            outer.lock();
            assertTrue(inner.tryLock());
            inner.unlock();
            note(begin + " " + outer.token());
            Thread.sleep(5);
            note(end);
            outer.unlock();
        }

        private static Void expireWithoutUnlock() throws Exception {
            ThreadLock lock = locks.getLock("expiring:" + NUMBERS.getAndIncrement() % 13);
            EXPIRED.set(lock);
            while (OLD_TOKEN.get() == null) {
                lock.lock(2, SECONDS);
                try {
                    OLD_TOKEN.set(lock.token());
                } catch (IllegalMonitorStateException e) {
                    System.err.println("the machine is so busy that the limit has passed already");
                }
            }
            Servers.eventually("it expires", () -> !lock.isHeldByCurrentThread());
            return null;
        }

        private static Void takeAgain() throws Exception {
            ThreadLock lock = EXPIRED.get();
            assertTrue(lock.tryLock(Servers.PATIENCE.toSeconds(), SECONDS));
            assertEquals(1, lock.getHoldCount());
            note("again " + OLD_TOKEN.get() + " " + lock.token());
            lock.unlock();
            return null;
        }

        private static void note(String line) throws IOException {
            journal.write((line + "\n").getBytes(UTF_8));
        }
    }
}
