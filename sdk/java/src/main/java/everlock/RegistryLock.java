package everlock;

import everlock.internal.Arguments;
import everlock.internal.Quotes;
import everlock.internal.threads.Entry;
import java.util.ConcurrentModificationException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import org.springframework.dao.CannotAcquireLockException;

/**
 * A lock of an {@link EverlockLockRegistry}, with the exceptions of Spring's registries. Times are in milliseconds.
 *
 * <p>Spring's leader checks its lock with {@code tryLock(time, unit)} and {@code unlock} on one object. If that attempt
 * replaced a lost lock, the {@code unlock} would release the new one, and the leader would go on without any. So that
 * method returns false once if the lock that it has given to this thread is lost.
 */
class RegistryLock implements java.util.concurrent.locks.Lock {
    final EverlockLockRegistry registry;
    private final Entrance entrance;
    /** What {@code tryLock(time, unit)} has given to each thread, until that is unlocked or reported as lost. */
    private final Map<Thread, Entry> granted = new ConcurrentHashMap<>();

    RegistryLock(EverlockLockRegistry registry, Entrance entrance) {
        this.registry = registry;
        this.entrance = entrance;
    }

    @Override
    public void lock() {
        enterUninterruptibly(Arguments.FOREVER, registry.timeLimit());
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        enter(Arguments.FOREVER, registry.timeLimit());
    }

    @Override
    public boolean tryLock() {
        return enterUninterruptibly(0, registry.timeLimit()) != null;
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        Entry earlier = granted.remove(Thread.currentThread());
        Entry entry;
        if (earlier != null && earlier.reenter(registry.timeLimit())) {
            entry = earlier;
        } else if (earlier != null && earlier.tenure().holding().loss() != null) {
            // A revoked lock stays on the servers until the next attempt, so the leader can stop its work first.
            return false;
        } else {
            entry = enter(Arguments.millis(time, unit), registry.timeLimit());
        }
        if (entry != null) {
            granted.put(Thread.currentThread(), entry);
        }
        return entry != null;
    }

    @Override
    public void unlock() {
        Entry entry = entrance.own();
        try {
            if (entry == null) {
                throw new IllegalStateException(
                        Quotes.escape(entrance.lock().keys()) + ": this thread does not hold the lock");
            }
            entrance.unlock(entry);
        } catch (LockLostException e) {
            throw new ConcurrentModificationException(e.getMessage(), e);
        } finally {
            if (entry == null || entry.count() == 0) {
                granted.remove(Thread.currentThread());
            }
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    /** Returns null if the lock is busy. */
    final Entry enter(long wait, long timeLimit) throws InterruptedException {
        try {
            return entrance.enter(wait, timeLimit);
        } catch (EverlockException e) {
            return noEntry(wait, e);
        }
    }

    final Entry enterUninterruptibly(long wait, long timeLimit) {
        try {
            return entrance.enterUninterruptibly(wait, timeLimit);
        } catch (EverlockException e) {
            return noEntry(wait, e);
        }
    }

    /** A call without a limit on its wait has no result to check, so it must throw. */
    private static Entry noEntry(long wait, EverlockException cause) {
        if (cause instanceof ContendedException && wait != Arguments.FOREVER) {
            return null;
        }
        throw new CannotAcquireLockException(cause.getMessage(), cause);
    }
}
