package everlock;

import everlock.internal.hold.Holding;
import everlock.internal.hold.JobHolding;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;

/** Times one wait and then its hold, for the hooks of a client. Each of them has one event. */
final class Stopwatch {
    private final Everlock client;
    private final String name;
    private final Thread caller = Thread.currentThread();
    private final AtomicBoolean hasEnded = new AtomicBoolean();
    private volatile long sinceNanos;
    private volatile long token;

    /** A request for a lock, which may throw an {@code InterruptedException}. */
    interface Wait<T, E extends Exception> {
        T run() throws E;
    }

    private Stopwatch(Lock lock) {
        client = lock.client();
        name = client.prefix().name(lock.key());
        sinceNanos = client.service().nanos();
    }

    /** Waits for a lock. The hook learns of it after {@code keep}, so that it can enter a reentrant one again. */
    static <T, E extends Exception> T hold(Lock lock, Wait<Holding, E> wait, Function<Holding, T> keep) throws E {
        if (!lock.client().hooks.wantEvents()) {
            return keep.apply(wait.run());
        }
        var watch = new Stopwatch(lock);
        Holding holding = watch.await(wait);
        T kept = keep.apply(new WatchedHolding(holding, watch));
        watch.begin(holding.token());
        return kept;
    }

    static JobHolding holdJob(Lock lock, Wait<JobHolding, InterruptedException> wait) throws InterruptedException {
        if (!lock.client().hooks.wantEvents()) {
            return wait.run();
        }
        var watch = new Stopwatch(lock);
        JobHolding job = watch.await(wait);
        watch.begin(job.token());
        return new WatchedJob(job, watch, lock.client().service().hasTimers());
    }

    /** Whether the current thread has acquired the lock. */
    boolean isInCaller() {
        return Thread.currentThread() == caller;
    }

    /** Returns true only once. That call must be followed by {@link #end}. */
    boolean claimEnd() {
        return hasEnded.compareAndSet(false, true);
    }

    void end(boolean isLost) {
        report(isLost ? "lost" : "released", null);
    }

    /** An interruption and a wrong argument are other exceptions, and have no event. */
    private <T, E extends Exception> T await(Wait<T, E> wait) throws E {
        try {
            return wait.run();
        } catch (EverlockException refusal) {
            report("refused", refusal);
            throw refusal;
        }
    }

    private void begin(long granted) {
        token = granted;
        report("acquired", null);
    }

    private void report(String kind, EverlockException refusal) {
        long began = sinceNanos;
        sinceNanos = client.service().nanos();
        client.hooks.call(new LockEvent(kind, name, Duration.ofNanos(sinceNanos - began), token, refusal));
    }
}
