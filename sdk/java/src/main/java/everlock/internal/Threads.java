package everlock.internal;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * The daemon threads that all clients share. They end when they are idle, and sooner if no client has a {@code Pool}.
 *
 * <p>Several applications in one container may share them, too. So they keep nothing of the thread that starts them.
 */
public final class Threads {
    private static final long IDLE_MILLIS = 10_000;
    private static final long IDLE_MILLIS_WITHOUT_POOLS = 100;

    /** Handles responses. */
    public static final ThreadPoolExecutor HTTP = new ThreadPoolExecutor(
            4, 4, IDLE_MILLIS, MILLISECONDS, new LinkedBlockingQueue<>(), named("http"));
    private static final ScheduledThreadPoolExecutor TIMER = new ScheduledThreadPoolExecutor(1, named("timer"));
    private static volatile Future<?> first = CompletableFuture.completedFuture(null);
    private static long pools;

    static {
        HTTP.allowCoreThreadTimeOut(true);
        TIMER.setKeepAliveTime(IDLE_MILLIS, MILLISECONDS);
        TIMER.allowCoreThreadTimeOut(true);
        TIMER.setRemoveOnCancelPolicy(true);
    }

    private Threads() {
    }

    /** The task must not block. */
    public static Future<?> after(long millis, Runnable task) {
        // A new first task wakes the timer's thread. Most tasks are cancelled at once, so an empty one stays ahead.
        if (first.isDone()) {
            first = TIMER.schedule(() -> null, 500, MILLISECONDS);
        }
        return TIMER.schedule(task, millis, MILLISECONDS);
    }

    /**
     * Prepares a thread for an action of the application, so that a slow one delays neither a renewal nor another
     * action. It has the context class loader and the inheritable thread locals of the caller.
     */
    public static Thread forAction(Runnable action) {
        return Thread.ofPlatform().name("everlock-action").daemon().unstarted(action);
    }

    public static synchronized void addPools(int count) {
        pools += count;
        long idle = pools == 0 ? IDLE_MILLIS_WITHOUT_POOLS : IDLE_MILLIS;
        HTTP.setKeepAliveTime(idle, MILLISECONDS);
        TIMER.setKeepAliveTime(idle, MILLISECONDS);
    }

    public static ThreadFactory named(String name) {
        return task -> {
            Thread thread = Thread.ofPlatform().name("everlock-" + name).daemon().inheritInheritableThreadLocals(false)
                    .unstarted(task);
            thread.setContextClassLoader(Threads.class.getClassLoader());
            return thread;
        };
    }
}
