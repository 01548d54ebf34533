package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.hold.Holding;
import java.time.Duration;
import java.util.List;
import java.util.Map;

/** One acquisition of a lock. It is renewed until it is closed, without a thread of its own. Any thread may use it. */
public final class Held implements AutoCloseable {
    private final Holding holding;
    private final Lock lock;

    Held(Holding holding, Lock lock) {
        this.lock = lock;
        this.holding = holding;
    }

    /** The fencing token, which is higher for each later holder. Send it with each write to your storage. */
    public long token() {
        return holding.token();
    }

    /** The token of each name, for a mutex with several. */
    public Map<String, Long> tokens() {
        return lock.client().prefix().byName(holding.tokens());
    }

    /** The numbers of its permits, from 1 on. No other holder of the semaphore has them. */
    public List<Integer> permits() {
        return holding.permits();
    }

    /** False after a loss or the release. It asks no server. */
    public boolean isValid() {
        return holding.left() > 0;
    }

    /** How long the lock lasts even if no renewal succeeds. */
    public Duration remaining() {
        return Duration.ofMillis(holding.left());
    }

    /**
     * Moves the {@link Lock#timeLimit} to this time from now, or gives the lock one. It renews the lock, and returns
     * when the servers have confirmed that. A limit that is moved closer does not shorten {@link #remaining}, so the
     * lock then ends with its present lease.
     *
     * @throws LockLostException if the lock is lost
     * @throws UnavailableException if no renewal has succeeded. The limit has moved, and the renewals go on towards it,
     *     as they do after an interruption of the wait
     * @throws IllegalStateException if the lock is released
     */
    public void setTimeLimit(Duration time) throws InterruptedException {
        long millis = Arguments.millis("timeLimit", time, Limits.MIN_LEASE);
        Arguments.require(!lock.isJob(), "a job takes no time limit: use maxHold");
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        holding.setTimeLimit(millis);
    }

    /** Whether the lock was lost at its time limit, and not for another reason. It asks no server. */
    public boolean hasReachedTimeLimit() {
        LockLostException loss = holding.loss();
        return loss != null && loss.isTimeLimit();
    }

    /** Runs the action on another thread when the lock is lost, also if that has happened already. */
    public void onLost(Runnable action) {
        Arguments.require(action != null, "action must not be null");
        holding.onLost(action);
    }

    /**
     * Releases the lock, also in a thread that is interrupted. Further calls do nothing. If no proxy answers within ten
     * seconds, it logs a warning, and the lock ends with its lease.
     *
     * @throws LockLostException if the lock has ended before
     */
    @Override
    public void close() {
        boolean wasValid = isValid();
        holding.close();
        if (wasValid) {
            lock.noteRelease();
        }
    }

    void setOutcome(String outcome) {
        holding.setOutcome(outcome);
    }
}
