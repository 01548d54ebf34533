package everlock;

import everlock.internal.spring.Transactions;
import everlock.internal.threads.Entry;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/** The lock of one running call of a {@link Locked} method. The thread that creates it must close it. */
final class LockedCall implements AutoCloseable {
    private static final ThreadLocal<LockedCall> INNERMOST = new ThreadLocal<>();

    private final LockedAdvice advice;
    private final Entry entry;
    private final LockedCall outer = INNERMOST.get();
    private final AtomicBoolean isReleased = new AtomicBoolean();
    /** Null if the caller has no transaction. */
    private volatile LockedTransaction caller;
    /** Whether the method runs outside the caller's transaction, as with {@code REQUIRES_NEW}. */
    private boolean isApart;

    LockedCall(LockedAdvice advice, Entry entry) {
        this.advice = advice;
        this.entry = entry;
        INNERMOST.set(this);
    }

    /** The latest call that runs in this thread, or null. */
    static LockedCall innermost() {
        return INNERMOST.get();
    }

    /** The locks of all calls that run in this thread. */
    static List<Entry> entries() {
        var entries = new ArrayList<Entry>();
        for (LockedCall call = INNERMOST.get(); call != null; call = call.outer) {
            entries.add(call.entry);
        }
        return entries;
    }

    boolean belongsTo(LockedAdvice other) {
        return advice == other;
    }

    boolean coversThisThread() {
        return entry.owner().thread() == Thread.currentThread() && !isReleased.get();
    }

    /** Keeps the lock until the caller's transaction has completed, unless the method turns out to run outside it. */
    void joinCaller() {
        if (Transactions.isActive()) {
            caller = LockedTransaction.hold(entry);
        }
    }

    /** Comes before each run of the method, so an advice that retries can't run it after a loss. */
    void beginWork() {
        isApart = caller != null && caller.isSuspended();
        entry.tenure().requireNotLost();
        if (Transactions.isActive() && (caller == null || !caller.isCurrent())) {
            LockedTransaction.checkBeforeCommit(entry);
        }
    }

    /** Frees the lock for the thread that runs the method. */
    void handOver() {
        release(true);
    }

    @Override
    public void close() {
        if (outer == null) {
            INNERMOST.remove();
        } else {
            INNERMOST.set(outer);
        }
        release(isApart);
    }

    private void release(boolean alsoForCaller) {
        try {
            if (alsoForCaller && caller != null) {
                caller.release();
            }
        } finally {
            if (isReleased.compareAndSet(false, true)) {
                entry.leave();
            }
        }
    }
}
