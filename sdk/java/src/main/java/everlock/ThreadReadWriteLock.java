package everlock;

import java.util.concurrent.locks.ReadWriteLock;

/**
 * The reentrant locks for the readers and the writer of one name. Get one from {@link Everlock#getReadWriteLock}.
 *
 * <p>A writer may also take the read lock. It then keeps all others out until it has unlocked both. A reader can't
 * become a writer: {@code tryLock} returns false at once, and {@code lock} throws {@link IllegalStateException}.
 */
public final class ThreadReadWriteLock implements ReadWriteLock {
    private final ThreadLock readLock;
    private final ThreadLock writeLock;

    ThreadReadWriteLock(ThreadLock readLock, ThreadLock writeLock) {
        this.readLock = readLock;
        this.writeLock = writeLock;
    }

    @Override
    public ThreadLock readLock() {
        return readLock;
    }

    /** The same lock as {@link Everlock#getLock} for this name. */
    @Override
    public ThreadLock writeLock() {
        return writeLock;
    }
}
