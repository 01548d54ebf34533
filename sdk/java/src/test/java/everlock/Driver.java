package everlock;

import everlock.internal.Moment;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;

/** The Java client of testing/scenarios, whose README describes its lines. */
final class Driver {
    private Driver() {
    }

    public static void main(String[] arguments) throws InterruptedException {
        // With fewer workers, CompletableFuture would not use the common pool.
        System.setProperty("java.util.concurrent.ForkJoinPool.common.parallelism", "2");
        Everlock locks = client(Arrays.copyOfRange(arguments, 1, arguments.length));
        System.out.println("ready");
        serve(locks, null, new Scanner(System.in));
    }

    private static Everlock client(String[] urls) {
        Everlock.Builder builder = Everlock.builder().urls(urls).prefix(System.getenv("NAME_PREFIX"));
        if (urls[0].startsWith("http")) {
            return builder.apiKey(System.getenv("API_KEY")).build();
        }
        long nodeTimeout = Long.parseLong(System.getenv().getOrDefault("NODE_TIMEOUT", "1000"));
        return builder.identity(System.getenv("IDENTITY")).nodeTimeout(Duration.ofMillis(nodeTimeout)).build();
    }

    private static void serve(Everlock locks, Held innermost, Scanner input) throws InterruptedException {
        for (String name = input.next(); !name.equals("release"); name = input.next()) {
            if (name.equals("backlog")) {
                System.out.println("turns " + backlog(input.nextLong()));
                continue;
            }
            if (name.equals("limit")) {
                System.out.println(moveLimit(innermost, Duration.ofMillis(input.nextLong())));
                continue;
            }
            if (name.equals("hang")) {
                System.out.println("told " + awaitLoss(innermost));
                continue;
            }
            String kind = input.next();
            Duration wait = Duration.ofMillis(input.nextLong());
            Duration lease = Duration.ofMillis(input.nextLong());
            Duration minHold = Duration.ofMillis(input.nextLong());
            String limit = input.nextLine().strip();
            if (kind.endsWith("job")) {
                runJob(locks, input, new LockConfiguration(Instant.now(), name, lease, minHold), kind);
                continue;
            }
            Lock lock = switch (kind) {
                case "fifo" -> locks.writeLock(name).minHold(minHold).fifo();
                case "read" -> locks.readLock(name);
                case "permit" -> locks.semaphore(name, 2);
                default -> locks.writeLock(name).minHold(minHold);
            };
            lock = lease.isZero() ? lock : lock.lease(lease);
            lock = limit.isEmpty() ? lock : lock.timeLimit(Duration.ofMillis(Long.parseLong(limit)));
            String outcome = "done";
            try (Held held = wait.isNegative() ? lock.acquire() : lock.acquire(wait)) {
                System.out.println("held " + held.token());
                serve(locks, held, input);
            } catch (ContendedException e) {
                outcome = "busy " + e.getMessage();
            } catch (UnavailableException e) {
                outcome = "unavailable " + e.getMessage();
            } catch (LockLostException e) {
                outcome = "lost " + e.getMessage();
            }
            System.out.println(outcome);
        }
    }

    private static String moveLimit(Held held, Duration time) throws InterruptedException {
        try {
            held.setTimeLimit(time);
            return "moved " + held.remaining().toMillis();
        } catch (UnavailableException e) {
            return "unavailable " + e.getMessage();
        } catch (LockLostException e) {
            return "lost " + e.getMessage();
        }
    }

    private static String awaitLoss(Held held) throws InterruptedException {
        var lost = new CountDownLatch(1);
        held.onLost(lost::countDown);
        lost.await();
        return held.hasReachedTimeLimit() ? "time_limit" : "other";
    }

    private static int backlog(long millis) throws InterruptedException {
        int tasks = 12 * ForkJoinPool.getCommonPoolParallelism();
        int turns = 0;
        for (Moment began = Moment.now(); began.elapsed() < millis; turns++) {
            var done = new CountDownLatch(tasks);
            for (int i = 0; i < tasks; i++) {
                ForkJoinPool.commonPool().execute(() -> {
                    LockSupport.parkNanos(50_000_000);
                    done.countDown();
                });
            }
            done.await();
        }
        return turns;
    }

    private static void runJob(Everlock locks, Scanner input, LockConfiguration job, String kind)
            throws InterruptedException {
        var timer = Executors.newSingleThreadScheduledExecutor();
        var provider = new EverlockLockProvider(locks);
        var lock = (kind.equals("job") ? provider : new KeepAliveLockProvider(provider, timer)).lock(job).orElseThrow();
        System.out.println("held");
        serve(locks, null, input);
        lock.unlock();
        timer.shutdownNow();
        System.out.println("done");
    }
}
