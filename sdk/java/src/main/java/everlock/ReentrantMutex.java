package everlock;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;

/** The result of {@link Lock#asLock}. It has no state: the client counts by name and thread. */
final class ReentrantMutex implements java.util.concurrent.locks.Lock {
    /** Each unlock writes it and each lock reads it, so the next holder in this JVM sees the writes of the last. */
    private static final AtomicLong UNLOCKS = new AtomicLong();

    private final Lock mutex;
    private final Set<String> names;
    private final Map<Owner, Entry> entries;

    /** In Java 17, the generated methods of a record leave its class in a cache of the JDK, with its class loader. */
    record Owner(Thread thread, Set<String> names) {
        @Override
        public boolean equals(Object other) {
            return other instanceof Owner owner && thread.equals(owner.thread) && names.equals(owner.names);
        }

        @Override
        public int hashCode() {
            return 31 * thread.hashCode() + names.hashCode();
        }
    }

    record Entry(Held held, long count) {
    }

    ReentrantMutex(Lock mutex, Set<String> names, Map<Owner, Entry> entries) {
        this.mutex = mutex;
        this.names = names;
        this.entries = entries;
    }

    @Override
    public void lock() {
        if (!reenter()) {
            enter(mutex.acquireUninterruptibly(Arguments.FOREVER));
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        lockWithin(Arguments.FOREVER);
    }

    @Override
    public boolean tryLock() {
        try {
            if (!reenter()) {
                enter(mutex.acquireUninterruptibly(0));
            }
            return true;
        } catch (ContendedException e) {
            return false;
        }
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        long nanos = unit.toNanos(time);
        try {
            lockWithin(nanos <= 0 ? 0 : Math.min((nanos - 1) / 1_000_000 + 1, Arguments.FOREVER));
            return true;
        } catch (ContendedException e) {
            return false;
        }
    }

    @Override
    public void unlock() {
        Entry entry = entries.remove(owner());
        if (entry == null) {
            throw new IllegalMonitorStateException(names + ": this thread does not hold the lock");
        }
        if (entry.count > 1) {
            entries.put(owner(), new Entry(entry.held, entry.count - 1));
        } else {
            UNLOCKS.incrementAndGet();
            entry.held.close();
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    private void lockWithin(long millis) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        if (!reenter()) {
            enter(mutex.acquire(millis));
        }
    }

    private void enter(Held held) {
        UNLOCKS.get();
        entries.put(owner(), new Entry(held, 1));
    }

    private boolean reenter() {
        Entry entry = entries.get(owner());
        if (entry == null) {
            return false;
        }
        if (!entry.held.isValid()) {
            throw new LockLostException(names + ": the lock is lost: unlock it before you lock it again");
        }
        entries.put(owner(), new Entry(entry.held, entry.count + 1));
        return true;
    }

    private Owner owner() {
        return new Owner(Thread.currentThread(), names);
    }
}
