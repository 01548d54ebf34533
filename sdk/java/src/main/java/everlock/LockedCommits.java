package everlock;

import everlock.internal.threads.Entry;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Rolls a transaction back if a {@link Locked} method has lost the lock that it runs under. A manager calls it after
 * all synchronizations and other listeners, just before the commit. This class needs spring-tx 6.1.
 */
final class LockedCommits implements TransactionExecutionListener {
    private static final String MANUAL = "MANUAL";

    private final ConfigurableTransactionManager manager;

    private LockedCommits(ConfigurableTransactionManager manager) {
        this.manager = manager;
    }

    /** Becomes the last listener if the bean is a transaction manager. Its present list may be in use, or immutable. */
    static void watch(Object bean) {
        if (bean instanceof ConfigurableTransactionManager manager) {
            var listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
            listeners.removeIf(LockedCommits.class::isInstance);
            listeners.add(new LockedCommits(manager));
            manager.setTransactionExecutionListeners(listeners);
        }
    }

    /** Also finds the managers of parent contexts, and those that were registered as finished objects. */
    static void watchAll(BeanFactory factory) {
        for (BeanFactory it = factory; it instanceof ConfigurableListableBeanFactory beans;
                it = beans.getParentBeanFactory()) {
            for (String name : beans.getBeanNamesForType(ConfigurableTransactionManager.class, false, false)) {
                watch(beans.getSingleton(name));
            }
        }
    }

    @Override
    public void beforeCommit(TransactionExecution transaction) {
        // The transaction of a reactive manager belongs to no thread.
        if (!(transaction instanceof TransactionStatus status) || !status.isNewTransaction()) {
            return;
        }
        List<Entry> entries = LockedCall.entries();
        entries.addAll(LockedTransaction.entries());
        if (entries.isEmpty() || status.isRollbackOnly()) {
            return;
        }
        if (!status.isReadOnly()) {
            flushNow(status);
        }
        entries.forEach(entry -> entry.tenure().requireNotLost());
    }

    /** JPA writes within the commit, where it may wait for rows. No other flush is safe to bring forward. */
    private void flushNow(TransactionStatus status) {
        Object holder = manager instanceof ResourceTransactionManager it
                ? TransactionSynchronizationManager.getResource(it.getResourceFactory()) : null;
        Object entities = property(holder, "getEntityManager");
        Object mode = property(entities, "getHibernateFlushMode");
        if (entities == null || MANUAL.equals(String.valueOf(mode))) {
            return;
        }
        status.flush();
        if (mode instanceof Enum<?> usual && TransactionSynchronizationManager.isSynchronizationActive()) {
            skipFlushOfCommit(entities, usual);
        }
    }

    /** Hibernate would write an entity again if it can't compare one of its fields, and raise its version twice. */
    private static void skipFlushOfCommit(Object session, Enum<?> usual) {
        Method setMode = ClassUtils.getMethod(session.getClass(), "setHibernateFlushMode", usual.getDeclaringClass());
        ReflectionUtils.makeAccessible(setMode);
        ReflectionUtils.invokeMethod(setMode, session, Enum.valueOf(usual.getDeclaringClass(), MANUAL));
        // The session may outlive the transaction, as with open-in-view.
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCompletion(int outcome) {
                ReflectionUtils.invokeMethod(setMode, session, usual);
            }
        });
    }

    /** JPA and Hibernate need not be on the class path. The result is null if the object has no such getter. */
    private static Object property(Object object, String getter) {
        Method method = object == null ? null : ReflectionUtils.findMethod(object.getClass(), getter);
        return method != null && method.trySetAccessible() ? ReflectionUtils.invokeMethod(method, object) : null;
    }
}
