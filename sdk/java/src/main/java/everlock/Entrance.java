package everlock;

import everlock.internal.Arguments;
import everlock.internal.Quotes;
import everlock.internal.Warnings;
import everlock.internal.hold.Holding;
import everlock.internal.threads.Entries;
import everlock.internal.threads.Entry;
import everlock.internal.threads.Tenure;
import java.time.Duration;
import java.util.Set;

/**
 * Lets the calling thread into one lock in one role. It asks the servers only if the thread has that lock in no role,
 * so a thread never waits for itself.
 *
 * <p>Times are in milliseconds. A time limit of 0 stands for the lock's own settings.
 */
final class Entrance {
    private final Lock lock;
    private final Entry.Role role;
    private final Set<String> keys;
    private final Entries entries;

    Entrance(Lock lock, Entry.Role role) {
        this.lock = lock;
        this.role = role;
        this.keys = lock.keys();
        this.entries = lock.client().entries();
    }

    Lock lock() {
        return lock;
    }

    boolean isForReaders() {
        return role == Entry.Role.READER;
    }

    /** Throws {@link ContendedException} after the wait. */
    Entry enter(long wait, long timeLimit) throws InterruptedException {
        Lock limited = within(timeLimit);
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        Entry entry = reenter(wait, timeLimit);
        return entry != null ? entry : limited.hold(wait, this::add);
    }

    Entry enterUninterruptibly(long wait, long timeLimit) {
        Lock limited = within(timeLimit);
        Entry entry = reenter(wait, timeLimit);
        return entry != null ? entry : limited.holdUninterruptibly(wait, this::add);
    }

    /** The entry of the calling thread, which may be lost, or null. */
    Entry own() {
        return entries.own(keys, role);
    }

    Entry requireOwn() {
        Entry entry = own();
        if (entry == null) {
            throw Entry.notHeld(keys);
        }
        return entry;
    }

    /** Leaves an entry because the application has called {@code unlock}. */
    void unlock(Entry entry) {
        entry.leave();
        if (!entry.tenure().isValid()) {
            lock.noteRelease();
        }
    }

    private Lock within(long timeLimit) {
        return timeLimit == 0 ? lock : lock.timeLimit(Duration.ofMillis(timeLimit));
    }

    private Entry add(Holding holding) {
        return entries.add(keys, role, new Tenure(holding, isForReaders()));
    }

    /** Returns null if the thread needs a new acquisition. */
    private Entry reenter(long wait, long timeLimit) {
        Entry own = own();
        if (own != null) {
            if (own.reenter(timeLimit)) {
                return own;
            }
            if (role == Entry.Role.STRICT) {
                throw new LockLostException(Quotes.escape(keys) + ": the lock is lost: unlock it before you lock it "
                        + "again, or use getLock(name) or asThreadLock(), which forget a lost lock");
            }
            own.forget();
            own.tenure().clearIfLost();
        }
        for (Entry.Role otherRole : Entry.Role.values()) {
            Entry other = entries.own(keys, otherRole);
            if (other != null && join(other.tenure(), wait, timeLimit)) {
                return entries.add(keys, role, other.tenure());
            }
        }
        return null;
    }

    private boolean join(Tenure tenure, long wait, long timeLimit) {
        if (tenure.isValid()) {
            if (tenure.isShared() && !isForReaders()) {
                throw refuseUpgrade(wait);
            }
            tenure.postpone(timeLimit);
        }
        boolean hasJoined = tenure.join();
        if (!hasJoined) {
            tenure.clearIfLost();
        }
        return hasJoined;
    }

    /** As in the JDK, a call with a limited wait fails. One without a limit would hang. */
    private RuntimeException refuseUpgrade(long wait) {
        String message = Quotes.escape(keys) + ": this thread holds the read lock, and a reader can't become a "
                + "writer: unlock the read lock first, or take the write lock before it";
        if (wait == Arguments.FOREVER) {
            return new IllegalStateException(message);
        }
        Warnings.log(message);
        return new ContendedException(message);
    }
}
