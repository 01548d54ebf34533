package everlock;

import com.google.gson.JsonPrimitive;
import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.hold.JobHolding;
import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.support.Utils;

/**
 * Locks the jobs of ShedLock.
 *
 * <p>{@code lockAtMostFor} is the minimum hold of a mutex, which the release lowers to {@code lockAtLeastFor}. The lock
 * is renewed as well, so that it outlives most restarts of a single Redis server. Each run is recorded as
 * "ended", since ShedLock tells a provider neither its outcome nor its period.
 */
public final class EverlockLockProvider implements ExtensibleLockProvider, AutoCloseable {
    /** A shorter lease could end before its response arrives, in milliseconds. */
    private static final long SHORTEST_LEASE = 50;
    /** With it, the proxy records the run, and leaves the lock as it is. */
    private static final JsonPrimitive UNKNOWN_PERIOD = new JsonPrimitive(0);
    /** The note of a job begins with this. */
    private static final String HOST = String.format("%.64s", Utils.getHostname().replaceAll("[^ -~]", "_"));

    private final Everlock locks;

    /** The name of a job is the name of its lock. */
    public EverlockLockProvider(Everlock locks) {
        Arguments.require(locks != null, "locks must not be null");
        this.locks = locks;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration job) {
        try {
            return Optional.of(new JobLock(job, acquire(job), 0));
        } catch (ContendedException e) {
            return Optional.empty();
        } catch (EverlockException e) {
            throw new LockException("a job is skipped on " + HOST + ": " + e.getMessage(), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new LockException("the job " + job.getName() + " is interrupted on " + HOST, e);
        }
    }

    /**
     * Logs a warning for each job of the client that still runs. Their locks stay, and the client remains usable.
     * Its threads and connections end after its last lock. Spring calls this method when the application ends.
     */
    @Override
    public void close() {
        locks.service().warnOfRunningJobs();
        locks.service().closeConnections();
    }

    private JobHolding acquire(LockConfiguration job) throws InterruptedException {
        // Without the client's lease, which could outlast lockAtMostFor.
        Lock lock = Lock.named(locks, job.getName()).note(locks.processNote().ofJob(HOST))
                .minHold(job.getLockAtMostFor()).with("period", UNKNOWN_PERIOD);
        long most = job.getLockAtMostFor().toMillis();
        if (most < Limits.DEFAULT_LEASE) {
            try {
                return acquire(lock.lease(Duration.ofMillis(Math.max(most, SHORTEST_LEASE))));
            } catch (IllegalArgumentException e) {
                // The maximum lease may be shorter still. It is the default then.
            }
        }
        return acquire(lock);
    }

    private JobHolding acquire(Lock lock) throws InterruptedException {
        return Stopwatch.holdJob(lock, () -> locks.service().acquireJob(lock.request()));
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final JobHolding job;
        /** The nodes count a minimum from the first acquire, and ShedLock from the extension, which is later. */
        private final long extendedAfter;

        JobLock(LockConfiguration configuration, JobHolding job, long extendedAfter) {
            super(configuration);
            this.job = job;
            this.extendedAfter = extendedAfter;
        }

        @Override
        protected void doUnlock() {
            long least = lockConfiguration.getLockAtLeastFor().toMillis();
            job.unlock(least == 0 ? 0 : extendedAfter + least);
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration longer) {
            if (!ClockProvider.now().isBefore(lockConfiguration.getLockAtMostUntil())) {
                doUnlock();
                return Optional.empty();
            }
            var next = new JobLock(longer, job, job.age());
            try {
                return job.extend(longer.getLockAtMostFor().toMillis()) ? Optional.of(next) : Optional.empty();
            } catch (EverlockException e) {
                throw new LockException("an extension is refused on " + HOST + ": " + e.getMessage(), e);
            }
        }
    }
}
