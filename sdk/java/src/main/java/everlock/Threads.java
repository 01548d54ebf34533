package everlock;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;

/** The daemon threads that all clients share. They end when they are idle. */
final class Threads {
    /** Handles responses. */
    static final ThreadPoolExecutor HTTP = idling(
            new ThreadPoolExecutor(4, 4, 1, SECONDS, new LinkedBlockingQueue<>(), named("http")));
    /** Runs the application's actions, so that a slow one delays neither a renewal nor another action. */
    static final Executor ACTIONS = Executors.newCachedThreadPool(named("action"));
    private static final ScheduledThreadPoolExecutor TIMER = idling(new ScheduledThreadPoolExecutor(1, named("timer")));
    private static volatile Future<?> first = CompletableFuture.completedFuture(null);

    static {
        TIMER.setRemoveOnCancelPolicy(true);
    }

    private Threads() {
    }

    /** The task must not block. */
    static Future<?> after(long millis, Runnable task) {
        // A new first task wakes the timer's thread. Most tasks are cancelled at once, so an empty one stays ahead.
        if (first.isDone()) {
            first = TIMER.schedule(() -> null, 500, MILLISECONDS);
        }
        return TIMER.schedule(task, millis, MILLISECONDS);
    }

    private static <T extends ThreadPoolExecutor> T idling(T pool) {
        pool.setKeepAliveTime(10, SECONDS);
        pool.allowCoreThreadTimeOut(true);
        return pool;
    }

    private static ThreadFactory named(String name) {
        return task -> {
            var thread = new Thread(task, "everlock-" + name);
            thread.setDaemon(true);
            return thread;
        };
    }
}
