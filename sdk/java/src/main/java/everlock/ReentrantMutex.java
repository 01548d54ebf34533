package everlock;

import everlock.internal.Arguments;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;

/** The result of {@link Lock#asLock}. It has no state: the client counts by name and thread. */
final class ReentrantMutex implements java.util.concurrent.locks.Lock {
    private final Entrance entrance;

    ReentrantMutex(Entrance entrance) {
        this.entrance = entrance;
    }

    @Override
    public void lock() {
        entrance.enterUninterruptibly(Arguments.FOREVER, 0);
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        entrance.enter(Arguments.FOREVER, 0);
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
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        try {
            entrance.enter(Arguments.millis(time, unit), 0);
            return true;
        } catch (ContendedException e) {
            return false;
        }
    }

    @Override
    public void unlock() {
        entrance.unlock(entrance.requireOwn());
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }
}
