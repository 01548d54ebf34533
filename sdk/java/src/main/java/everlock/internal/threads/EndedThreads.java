package everlock.internal.threads;

import everlock.internal.Arguments;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import java.util.Collection;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Warns of each reentrant lock whose thread has ended. As in the JDK, the lock stays, since its work may be half done.
 * The timer runs only while a lock is held.
 */
final class EndedThreads {
    private static final long CHECK_EVERY_MILLIS = 1_000;

    /** A live view of the entries of one client. */
    private final Collection<Entry> entries;
    private final AtomicBoolean isPlanned = new AtomicBoolean();

    EndedThreads(Collection<Entry> entries) {
        this.entries = entries;
    }

    /** Follows each new entry. */
    void watch() {
        if (!isPlanned.get() && isPlanned.compareAndSet(false, true)) {
            Threads.after(CHECK_EVERY_MILLIS, this::check);
        }
    }

    private void check() {
        isPlanned.set(false);
        // To let a lock end at its time limit is no mistake.
        var abandoned = entries.stream().filter(it -> !it.owner().thread().isAlive() && it.isHeld()
                && it.tenure().holding().untilTimeLimit() == Arguments.FOREVER).filter(Entry::abandon).toList();
        if (!abandoned.isEmpty()) {
            // A slow log must not delay renewals.
            Threads.forAction(() -> abandoned.forEach(EndedThreads::warn)).start();
        }
        if (entries.stream().anyMatch(it -> !it.isAbandoned() && it.isHeld())) {
            watch();
        }
    }

    private static void warn(Entry entry) {
        Warnings.log(entry.owner().keys() + ": the thread \"" + entry.owner().thread().getName() + "\" has ended "
                + "without unlocking this lock, so it stays held and keeps others waiting. Free it with everlock "
                + "revoke. In your code, unlock it on each path, or give it a time limit");
    }
}
