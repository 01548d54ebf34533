package everlock.internal.hold;

import everlock.internal.Warnings;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Warns once for each client if the application releases a lock before its transaction of Spring commits. */
public final class EarlyReleases {
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    /** The calling thread has just released these keys in a transaction that may write. */
    public void note(Set<String> keys) {
        if (!hasWarned.get()) {
            new Commit(hasWarned, keys).register();
        }
    }

    /**
     * Only a commit that follows shows the mistake, since a callback may release the lock after the commit. All of one
     * client are equal, so a transaction keeps only the first. This class needs spring-tx.
     */
    private static final class Commit implements TransactionSynchronization {
        private final AtomicBoolean hasWarned;
        private final Set<String> keys;

        Commit(AtomicBoolean hasWarned, Set<String> keys) {
            this.hasWarned = hasWarned;
            this.keys = keys;
        }

        void register() {
            TransactionSynchronizationManager.registerSynchronization(this);
        }

        @Override
        public void afterCommit() {
            if (hasWarned.compareAndSet(false, true)) {
                Warnings.log(keys + ": the lock was released before its thread's transaction committed, so the next "
                        + "holder may read old data, and updates may be lost. Put @Locked on the @Transactional "
                        + "method, or take the lock before the transaction begins and release it after the commit. "
                        + "This client warns of that only once");
            }
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Commit it && hasWarned == it.hasWarned;
        }

        @Override
        public int hashCode() {
            return hasWarned.hashCode();
        }
    }
}
