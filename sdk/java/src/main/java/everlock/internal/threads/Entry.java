package everlock.internal.threads;

import everlock.Lock;
import everlock.LockLostException;
import everlock.internal.Quotes;
import everlock.internal.Warnings;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/**
 * How often one thread has entered one lock in one role. Once its count is 0, it stays so: the next acquisition has a
 * new entry. So code that keeps an entry can't release a later lock by mistake, and may leave it in any thread.
 */
public final class Entry {
    private final Entries table;
    private final Owner owner;
    private final Tenure tenure;
    private final AtomicLong count = new AtomicLong(1);
    private final AtomicBoolean isAbandoned = new AtomicBoolean();

    /** Each role has a count of its own. */
    public enum Role {
        /** The holder of {@link Lock#asLock}, which keeps a lost lock until its last unlock. */
        STRICT,
        WRITER,
        READER
    }

    /** The generated methods of a record leave its class loader in a cache of the JDK, behind a soft reference. */
    public record Owner(Thread thread, Set<String> keys, Role role) {
        @Override
        public boolean equals(Object other) {
            return other instanceof Owner it && thread.equals(it.thread) && keys.equals(it.keys) && role == it.role;
        }

        @Override
        public int hashCode() {
            return 31 * (31 * thread.hashCode() + keys.hashCode()) + role.ordinal();
        }
    }

    Entry(Entries table, Owner owner, Tenure tenure) {
        this.table = table;
        this.owner = owner;
        this.tenure = tenure;
    }

    public Owner owner() {
        return owner;
    }

    public Tenure tenure() {
        return tenure;
    }

    public long count() {
        return count.get();
    }

    public boolean isHeld() {
        return count() > 0 && tenure.isValid();
    }

    /** Counts one more, unless the lock has ended. The time limit is in milliseconds, and 0 stands for none. */
    public boolean reenter(long timeLimit) {
        if (isHeld()) {
            tenure.postpone(timeLimit);
        }
        return tenure.isValid() && count.getAndUpdate(it -> it == 0 ? 0 : it + 1) > 0;
    }

    /**
     * Counts one less. After a loss, only a strict entry keeps the rest of its count.
     *
     * @throws LockLostException if the lock has ended before
     */
    public void leave() {
        boolean leavesAll = owner.role != Role.STRICT && !tenure.isValid();
        long before = count.getAndUpdate(it -> leavesAll ? 0 : Math.max(it - 1, 0));
        if (before == 0) {
            tenure.requireNotLost();
            throw notHeld(owner.keys);
        }
        if (before == 1 || leavesAll) {
            table.remove(this);
            tenure.leave();
        }
    }

    /** Notes that its thread has ended. Returns false if that is known already. */
    boolean abandon() {
        return isAbandoned.compareAndSet(false, true);
    }

    boolean isAbandoned() {
        return isAbandoned.get();
    }

    /** Drops a lost lock that its thread has not unlocked. */
    public void forget() {
        table.remove(this);
        tenure.holding().reportLoss();
        LockLostException loss = tenure.holding().loss();
        if (count.getAndSet(0) > 0 && loss != null && !loss.isTimeLimit()) {
            Warnings.log(loss.getMessage() + ". The thread \"" + owner.thread.getName() + "\" has not unlocked it, so "
                    + "its work may have run beside another holder's. Its next lock is a new one, with a new token");
        }
    }

    public static IllegalMonitorStateException notHeld(Set<String> keys) {
        return new IllegalMonitorStateException(Quotes.escape(keys) + ": this thread does not hold the lock");
    }
}
