package everlock;

import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Ties a lock to the transaction of the calling thread, if it has one. This class needs spring-tx. */
final class LockedTransactions {
    private LockedTransactions() {
    }

    /** Counts the entry once more, until the commit or rollback is over. */
    static void holdUntilCompletion(Entry entry) {
        if (!isActive()) {
            return;
        }
        if (!entry.reenter(0)) {
            entry.tenure().requireNotLost();
        }
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean isReadOnly) {
                entry.tenure().requireNotLost();
            }

            @Override
            public void afterCompletion(int status) {
                try {
                    entry.leave();
                } catch (LockLostException e) {
                    if (status != STATUS_ROLLED_BACK) {
                        Warnings.log(e.getMessage() + ". Its transaction may have committed beside another holder");
                    }
                }
            }
        });
    }

    /** Rolls the transaction back if the lock is lost before its commit begins. */
    static void checkBeforeCommit(Entry entry) {
        if (isActive()) {
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void beforeCommit(boolean isReadOnly) {
                    entry.tenure().requireNotLost();
                }
            });
        }
    }

    private static boolean isActive() {
        return TransactionSynchronizationManager.isSynchronizationActive()
                && TransactionSynchronizationManager.isActualTransactionActive();
    }
}
