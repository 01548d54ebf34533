package everlock;

import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * Locks the jobs of ShedLock.
 *
 * <p>{@code lockAtMostFor} is the minimum hold of a mutex, which the release lowers to {@code lockAtLeastFor}. The lock
 * is renewed as well, so that it outlives the restart of a single Redis server.
 */
public final class EverlockLockProvider implements ExtensibleLockProvider {
    /** A shorter lease could end before its response arrives, in milliseconds. */
    private static final long SHORTEST_LEASE = 50;

    private final Everlock locks;

    /** The name of a job is the name of its lock. */
    public EverlockLockProvider(Everlock locks) {
        Arguments.require(locks != null, "locks must not be null");
        this.locks = locks;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration job) {
        Moment began = Moment.now();
        long most = job.getLockAtMostFor().toMillis();
        Lock lock = locks.mutex(job.getName()).lease(Duration.ofMillis(lease(most))).minHold(job.getLockAtMostFor());
        return attempt(() -> Optional.of(new JobLock(job, lock.acquire(0, began.plus(most)), began, 0)));
    }

    private static long lease(long most) {
        return Math.max(Math.min(most, Lock.DEFAULT_LEASE), SHORTEST_LEASE);
    }

    private static Optional<SimpleLock> attempt(Attempt attempt) {
        try {
            return attempt.run();
        } catch (ContendedException e) {
            return Optional.empty();
        } catch (EverlockException e) {
            throw new LockException(e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new LockException(e);
        }
    }

    private interface Attempt {
        Optional<SimpleLock> run() throws InterruptedException;
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final Held held;
        /** The nodes count a minimum from the first acquire, and ShedLock from the extension, which is later. */
        private final Moment began;
        private final long extendedAfter;

        JobLock(LockConfiguration job, Held held, Moment began, long extendedAfter) {
            super(job);
            this.held = held;
            this.began = began;
            this.extendedAfter = extendedAfter;
        }

        @Override
        protected void doUnlock() {
            long least = lockConfiguration.getLockAtLeastFor().toMillis();
            try {
                held.close(least == 0 ? 0 : extendedAfter + least);
            } catch (LockLostException e) {
                System.getLogger("everlock").log(WARNING, "a job has outlasted its lock: {0}", e.getMessage());
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration job) {
            if (!ClockProvider.now().isBefore(lockConfiguration.getLockAtMostUntil())) {
                doUnlock();
                return Optional.empty();
            }
            long age = began.elapsed();
            long most = job.getLockAtMostFor().toMillis();
            // After a failure, the job may still run. So what is left of its lock stays.
            return attempt(() -> held.prolong(lease(most), age + most, Moment.now().plus(most))
                    .map(longer -> new JobLock(job, longer, began, age)));
        }
    }
}
