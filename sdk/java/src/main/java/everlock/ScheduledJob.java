package everlock;

import com.google.gson.JsonPrimitive;
import everlock.internal.Arguments;
import java.time.Duration;

/** A job that a scheduler starts on several machines, of which one runs it. Each setting returns a copy. */
public final class ScheduledJob {
    private static final long MIN_PERIOD = 1_000;
    private static final long MAX_PERIOD = 2 * Job.LONGEST_MINIMUM;
    private static final int MAX_RETRIES = 10;
    private static final long LONGEST_PATIENCE = Duration.ofMinutes(10).toMillis();

    private final Lock lock;
    /** How long a start outlasts an outage, in milliseconds. The client decides that, since no proxy may answer. */
    private final long patience;

    /** The work of a job, which may throw an exception of this type. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        /** Gets the job's lock, for its token and its validity. Leave its release to {@link ScheduledJob#run}. */
        void run(Held held) throws E;
    }

    private ScheduledJob(Lock lock, long patience) {
        this.lock = lock;
        this.patience = patience;
    }

    static ScheduledJob of(Lock mutex, Duration period) {
        long millis = Arguments.millis("period", period, MIN_PERIOD);
        Arguments.require(millis <= MAX_PERIOD, "period must be at most 62 days, but is " + period);
        return new ScheduledJob(mutex.with("period", new JsonPrimitive(millis)),
                Math.min(millis / 8, LONGEST_PATIENCE));
    }

    /**
     * Lets other machines repeat a run that has failed or died, so many times in a period. A call that finds a run
     * going then waits for its end. The default is 0.
     */
    public ScheduledJob retries(int count) {
        Arguments.require(0 <= count && count <= MAX_RETRIES, "retries must be 0 to " + MAX_RETRIES);
        return new ScheduledJob(lock.with("retries", new JsonPrimitive(count)), patience);
    }

    /** See {@link Lock#lease}. */
    public ScheduledJob lease(Duration time) {
        return new ScheduledJob(lock.lease(time), patience);
    }

    /** See {@link Lock#maxHold}. */
    public ScheduledJob maxHold(Duration time) {
        return new ScheduledJob(lock.maxHold(time), patience);
    }

    /** See {@link Lock#note}. */
    public ScheduledJob note(String text) {
        return new ScheduledJob(lock.note(text), patience);
    }

    /**
     * Runs the work under the job's lock, and records its outcome. If the work throws, the run has failed, and the
     * exception is passed on.
     *
     * @return false if the job is skipped, since a run began less than half a period ago, or is still going
     * @throws UnavailableException if an outage lasts for an eighth of the period, or for ten minutes
     * @throws LockLostException if the lock has ended before the work
     */
    public <E extends Exception> boolean run(Work<E> work) throws E, InterruptedException {
        Arguments.require(work != null, "work must not be null");
        Held held = lock.tryAcquire(Duration.ofMillis(patience)).orElse(null);
        if (held == null) {
            return false;
        }
        try (held) {
            String outcome = "failed";
            try {
                work.run(held);
                outcome = "succeeded";
            } finally {
                held.setOutcome(outcome);
            }
        }
        return true;
    }
}
