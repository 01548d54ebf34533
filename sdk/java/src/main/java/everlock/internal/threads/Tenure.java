package everlock.internal.threads;

import everlock.EverlockException;
import everlock.LockLostException;
import everlock.internal.hold.Holding;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;

/** One acquisition that a thread's {@link Entry entries} share. The last of them releases it. */
public final class Tenure {
    /** Each release writes it and each grant reads it, so the next holder in this JVM sees the writes of the last. */
    private static final AtomicLong RELEASES = new AtomicLong();

    private final Holding holding;
    private final boolean isShared;
    private final AtomicInteger entries = new AtomicInteger(1);

    /** Begins with one entry. */
    public Tenure(Holding holding, boolean isShared) {
        RELEASES.get();
        this.holding = holding;
        this.isShared = isShared;
    }

    public Holding holding() {
        return holding;
    }

    /** Whether the servers know it as a read lock. */
    public boolean isShared() {
        return isShared;
    }

    public boolean isValid() {
        return holding.left() > 0;
    }

    /** Adds an entry, unless the lock has ended. */
    public boolean join() {
        return isValid() && entries.getAndUpdate(count -> count == 0 ? 0 : count + 1) > 0;
    }

    /**
     * Removes an entry.
     *
     * @throws LockLostException if the lock has ended before
     */
    public void leave() {
        if (entries.decrementAndGet() == 0) {
            RELEASES.incrementAndGet();
            holding.close();
        }
        requireNotLost();
    }

    public void requireNotLost() {
        LockLostException loss = holding.loss();
        if (loss != null) {
            throw loss;
        }
    }

    /** Frees what the servers still have of a lost lock, so that its thread does not wait for that. */
    public void clearIfLost() {
        if (holding.loss() == null) {
            return;
        }
        try {
            holding.close();
        } catch (LockLostException e) {
            // Each entry reports the loss when it is left.
            return;
        }
    }

    /**
     * Moves a time limit to this time from now if that is later. It never shortens the lock of the outer code, and
     * gives a lock without a limit none.
     */
    public void postpone(long time) {
        if (time <= holding.untilTimeLimit()) {
            return;
        }
        boolean interrupted = Thread.interrupted();
        try {
            holding.setTimeLimit(time);
        } catch (InterruptedException e) {
            interrupted = true;
        } catch (EverlockException e) {
            // Either the lock is lost, which the caller checks, or the renewals go on towards the new limit.
            return;
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
