package everlock.internal.spring;

import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Tells whether the calling thread is in a transaction of Spring. It also works without Spring. */
public final class Transactions {
    public static final boolean ARE_PRESENT = has("support.TransactionSynchronizationManager");
    /** Since Spring 6.1. */
    public static final boolean HAVE_LISTENERS = has("TransactionExecutionListener");

    private Transactions() {
    }

    public static boolean isActive() {
        return ARE_PRESENT && TransactionSynchronizationManager.isSynchronizationActive()
                && TransactionSynchronizationManager.isActualTransactionActive();
    }

    public static boolean mayWrite() {
        return isActive() && !TransactionSynchronizationManager.isCurrentTransactionReadOnly();
    }

    private static boolean has(String type) {
        try {
            Class.forName("org.springframework.transaction." + type, false, Transactions.class.getClassLoader());
            return true;
        } catch (ClassNotFoundException | LinkageError e) {
            return false;
        }
    }
}
