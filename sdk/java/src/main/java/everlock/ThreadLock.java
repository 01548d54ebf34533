package everlock;

import everlock.internal.Arguments;
import everlock.internal.hold.Holding;
import everlock.internal.threads.Entry;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;

/**
 * A reentrant lock that belongs to the thread that has taken it. Get one from {@link Everlock#getLock}. It has no
 * state: the client counts by name and thread, so all threads may share an instance, and nested code may get its own.
 *
 * <p>It forgets a lock that is lost. The thread then does not hold it, and its next attempt is a new acquisition with a
 * new token. Outer code learns of the loss from {@link #isHeldByCurrentThread}, or when its {@link #unlock} throws.
 *
 * <p>A {@code timeLimit} is a {@link Lock#timeLimit}. One that is zero or negative adds no limit. If the thread holds
 * the lock already, it only moves an existing limit, and only to a later time.
 *
 * <p>A thread that ends keeps its lock. The client warns of that, and of an {@link #unlock} before the commit of the
 * thread's Spring transaction.
 *
 * <p>The methods that take the lock throw {@link UnavailableException} if they get no decision.
 */
public final class ThreadLock implements java.util.concurrent.locks.Lock {
    private final Entrance entrance;

    ThreadLock(Entrance entrance) {
        this.entrance = entrance;
    }

    /** The name of the lock, without the client's prefix. For a mutex with several, it is the first one. */
    public String getName() {
        return entrance.lock().client().prefix().name(entrance.lock().key());
    }

    @Override
    public void lock() {
        entrance.enterUninterruptibly(Arguments.FOREVER, 0);
    }

    /** Waits for the lock, which then ends after the time limit unless it is unlocked before. */
    public void lock(long timeLimit, TimeUnit unit) {
        entrance.enterUninterruptibly(Arguments.FOREVER, Arguments.millis(timeLimit, unit));
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        entrance.enter(Arguments.FOREVER, 0);
    }

    /** Like {@link #lock(long, TimeUnit)}, but an interruption ends the wait. */
    public void lockInterruptibly(long timeLimit, TimeUnit unit) throws InterruptedException {
        entrance.enter(Arguments.FOREVER, Arguments.millis(timeLimit, unit));
    }

    @Override
    public boolean tryLock() {
        try {
            entrance.enterUninterruptibly(0, 0);
            return true;
        } catch (ContendedException e) {
            return false;
        }
    }

    @Override
    public boolean tryLock(long wait, TimeUnit unit) throws InterruptedException {
        return tryLock(wait, 0, unit);
    }

    /** Waits for at most the first time. The lock then ends after the time limit unless it is unlocked before. */
    public boolean tryLock(long wait, long timeLimit, TimeUnit unit) throws InterruptedException {
        try {
            entrance.enter(Arguments.millis(wait, unit), Arguments.millis(timeLimit, unit));
            return true;
        } catch (ContendedException e) {
            return false;
        }
    }

    /**
     * Counts one less, and releases the lock at zero.
     *
     * @throws IllegalMonitorStateException if this thread does not hold the lock. After a loss, the cause is a
     *     {@link LockLostException}, unless the client has forgotten that lock already
     */
    @Override
    public void unlock() {
        try {
            entrance.unlock(entrance.requireOwn());
        } catch (LockLostException e) {
            throw notHeld(e);
        }
    }

    /** Whether this thread holds the lock, and has not lost it. It asks no server. */
    public boolean isHeldByCurrentThread() {
        return getHoldCount() > 0;
    }

    /** How often this thread has taken the lock without unlocking it. It is 0 after a loss. It asks no server. */
    public int getHoldCount() {
        Entry own = entrance.own();
        return own != null && own.isHeld() ? (int) Math.min(own.count(), Integer.MAX_VALUE) : 0;
    }

    /**
     * Whether any thread of any process holds the lock. It is also true while new locks are paused, since a holder may
     * then exist. The lock may change before the result arrives, so use {@link #tryLock()} to decide who works.
     *
     * @throws UnavailableException if no proxy can tell
     */
    public boolean isLocked() {
        return isHeldByCurrentThread() || entrance.lock().keys().stream().map(this::status).anyMatch(status ->
                (entrance.isForReaders() ? !status.holders().isEmpty() : status.isLocked())
                        || status.pausedFor().isPresent());
    }

    /**
     * The fencing token, which is higher for each later holder. Send it with each write to your storage.
     *
     * @throws IllegalMonitorStateException if this thread does not hold the lock
     */
    public long token() {
        return holding().token();
    }

    /**
     * Moves the time limit to this time from now, as {@link Held#setTimeLimit} does.
     *
     * @throws IllegalMonitorStateException if this thread does not hold the lock
     */
    public void setTimeLimit(Duration time) throws InterruptedException {
        try {
            new Held(holding(), entrance.lock()).setTimeLimit(time);
        } catch (LockLostException e) {
            throw notHeld(e);
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    private Holding holding() {
        Holding holding = entrance.requireOwn().tenure().holding();
        LockLostException loss = holding.loss();
        if (loss != null) {
            throw notHeld(loss);
        }
        return holding;
    }

    /** Callers ask in {@code finally} blocks, so it also works in a thread that is interrupted. */
    private LockStatus status(String key) {
        boolean interrupted = false;
        try {
            while (true) {
                interrupted |= Thread.interrupted();
                try {
                    return entrance.lock().client().service().status(key);
                } catch (InterruptedException e) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private static IllegalMonitorStateException notHeld(LockLostException loss) {
        var error = new IllegalMonitorStateException(loss.getMessage());
        error.initCause(loss);
        return error;
    }
}
