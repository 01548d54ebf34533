package everlock;

import everlock.internal.Warnings;
import everlock.internal.threads.Entry;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Keeps a lock for the transaction of a {@link Locked} method's caller. This class needs spring-tx. */
final class LockedTransaction implements TransactionSynchronization {
    private final Entry entry;
    /** The connections and sessions that take part in the transaction, by their keys. */
    private final Map<Object, Object> resources = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
    private final AtomicBoolean isReleased = new AtomicBoolean();
    private boolean isCurrent = true;

    private LockedTransaction(Entry entry) {
        this.entry = entry;
        resources.values().removeIf(
                it -> !(it instanceof ResourceHolderSupport holder && holder.isSynchronizedWithTransaction()));
    }

    /** Counts the entry once more, until the commit or rollback of this thread's transaction is over. */
    static LockedTransaction hold(Entry entry) {
        if (!entry.reenter(0)) {
            entry.tenure().requireNotLost();
        }
        var transaction = new LockedTransaction(entry);
        TransactionSynchronizationManager.registerSynchronization(transaction);
        return transaction;
    }

    /** The locks that are kept for this thread's transaction. */
    static List<Entry> entries() {
        if (!TransactionSynchronizationManager.isSynchronizationActive()) {
            return List.of();
        }
        return TransactionSynchronizationManager.getSynchronizations().stream()
                .filter(LockedTransaction.class::isInstance).map(LockedTransaction.class::cast)
                .filter(it -> !it.isReleased.get()).map(it -> it.entry).toList();
    }

    /** An earlier check than that of {@link LockedCommits}. It also works if the transaction manager is no bean. */
    static void checkBeforeCommit(Entry entry) {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean isReadOnly) {
                entry.tenure().requireNotLost();
            }
        });
    }

    boolean isCurrent() {
        return isCurrent;
    }

    /** Whether nothing can write in it now. A transaction of another manager leaves its connection in use. */
    boolean isSuspended() {
        Map<Object, Object> bound = TransactionSynchronizationManager.getResourceMap();
        return !isCurrent && resources.entrySet().stream().noneMatch(it -> bound.get(it.getKey()) == it.getValue());
    }

    /** Further calls do nothing. */
    void release() {
        if (isReleased.compareAndSet(false, true)) {
            entry.leave();
        }
    }

    @Override
    public void suspend() {
        isCurrent = false;
    }

    @Override
    public void resume() {
        isCurrent = true;
    }

    @Override
    public void beforeCommit(boolean isReadOnly) {
        if (!isReleased.get()) {
            entry.tenure().requireNotLost();
        }
    }

    @Override
    public void afterCompletion(int status) {
        try {
            release();
        } catch (LockLostException e) {
            if (status != STATUS_ROLLED_BACK) {
                Warnings.log(e.getMessage() + ". Its transaction may have committed beside another holder");
            }
        }
    }
}
