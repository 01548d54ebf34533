package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Which transactions check the lock of a {@link Locked} method, and which keep it. SpringLedgerCheck adds JPA. */
class LockedTransactionsTest {
    private final FakeEverlock fake = new FakeEverlock();
    private final ThreadLock lock = fake.client().getLock("a");
    private final DataSourceTransactionManager transactions = manager();
    private final JdbcTemplate database = new JdbcTemplate(transactions.getDataSource());
    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    private Runnable lastListener = () -> { };
    private Methods methods;

    @BeforeEach
    void start() {
        database.execute("CREATE TABLE accounts AS SELECT 0 AS balance");
        context.registerBean(Everlock.class, fake::client);
        context.registerBean("main", DataSourceTransactionManager.class, () -> transactions, it -> it.setPrimary(true));
        context.registerBean("other", DataSourceTransactionManager.class, LockedTransactionsTest::manager);
        transactions.addListener(new TransactionExecutionListener() {
            @Override
            public void beforeCommit(TransactionExecution transaction) {
                lastListener.run();
            }
        });
        context.register(Methods.class);
        context.refresh();
        methods = context.getBean(Methods.class);
    }

    @AfterEach
    void stop() {
        context.close();
    }

    @Test
    void aTransactionThatBeginsInTheMethodChecksTheLock() {
        for (Consumer<Runnable> inner : List.<Consumer<Runnable>>of(this::inTransaction, methods::unlocked,
                methods::otherLock)) {
            assertThrows(LockLostException.class, () -> methods.plain(() -> inner.accept(this::depositAndLose)));
            assertEquals(0, balance());
        }
        methods.plain(() -> methods.unlocked(this::deposit));
        assertEquals(1, balance());
    }

    @Test
    void theCheckFollowsAllCallbacks() {
        Runnable work = () -> {
            deposit();
            beforeCommit(() -> fake.lose("a"));
        };
        assertThrows(LockLostException.class, () -> methods.required(work));
        assertThrows(LockLostException.class, () -> inTransaction(() -> methods.required(work)));
        assertThrows(LockLostException.class, () -> inTransaction(() -> {
            beforeCommit(() -> methods.plain(this::deposit));
            beforeCommit(() -> fake.lose("a"));
        }));
        lastListener = () -> fake.lose("a");
        assertThrows(LockLostException.class, () -> methods.required(this::deposit));
        assertEquals(0, balance());
    }

    @Test
    void theManagerOfAParentContextChecksTheLock() {
        var parent = new AnnotationConfigApplicationContext();
        DataSourceTransactionManager inherited = new DataSourceTransactionManager(transactions.getDataSource());
        parent.getBeanFactory().registerSingleton("inherited", inherited);
        parent.refresh();
        try (parent; var child = new AnnotationConfigApplicationContext()) {
            child.setParent(parent);
            child.registerBean(Everlock.class, fake::client);
            child.register(Methods.class);
            child.refresh();
            Methods bean = child.getBean(Methods.class);
            assertThrows(LockLostException.class, () -> bean.plain(() -> bean.unlocked(this::depositAndLose)));
        }
        assertEquals(0, balance());
    }

    @Test
    void aMethodOutsideItsCallersTransactionReleasesAtItsEnd() {
        for (Consumer<Runnable> method : List.<Consumer<Runnable>>of(methods::requiresNew, methods::notSupported)) {
            inTransaction(() -> {
                method.accept(this::deposit);
                assertFalse(lock.isLocked());
            });
        }
        assertEquals(2, balance());
    }

    @Test
    void aLossInANewTransactionDoesNotEndTheCallers() {
        inTransaction(() -> {
            assertThrows(LockLostException.class, () -> methods.requiresNew(this::depositAndLose));
            deposit();
        });
        assertEquals(1, balance());
    }

    @Test
    void aMethodThatCanWriteInItsCallersTransactionKeepsTheLockForIt() {
        for (Consumer<Runnable> method : List.<Consumer<Runnable>>of(methods::required, methods::nested,
                methods::otherManager, work -> methods.plain(() -> methods.requiresNew(work)))) {
            inTransaction(() -> {
                method.accept(this::deposit);
                assertTrue(lock.isHeldByCurrentThread());
            });
            assertFalse(lock.isLocked());
        }
        assertEquals(4, balance());
    }

    private static DataSourceTransactionManager manager() {
        return new DataSourceTransactionManager(
                new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1"));
    }

    private static void beforeCommit(Runnable action) {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean isReadOnly) {
                action.run();
            }
        });
    }

    private void inTransaction(Runnable work) {
        new TransactionTemplate(transactions).executeWithoutResult(it -> work.run());
    }

    private void deposit() {
        database.update("UPDATE accounts SET balance = balance + 1");
    }

    private void depositAndLose() {
        deposit();
        fake.lose("a");
    }

    private int balance() {
        return database.queryForObject("SELECT balance FROM accounts", Integer.class);
    }

    @Import(LockedSupport.class)
    @EnableTransactionManagement
    static class Methods {
        @Locked(key = "'a'")
        public void plain(Runnable work) {
            work.run();
        }

        @Transactional
        public void unlocked(Runnable work) {
            work.run();
        }

        @Locked(key = "'b'")
        @Transactional
        public void otherLock(Runnable work) {
            work.run();
        }

        @Locked(key = "'a'")
        @Transactional
        public void required(Runnable work) {
            work.run();
        }

        @Locked(key = "'a'")
        @Transactional(propagation = Propagation.NESTED)
        public void nested(Runnable work) {
            work.run();
        }

        @Locked(key = "'a'")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void requiresNew(Runnable work) {
            work.run();
        }

        @Locked(key = "'a'")
        @Transactional(propagation = Propagation.NOT_SUPPORTED)
        public void notSupported(Runnable work) {
            work.run();
        }

        @Locked(key = "'a'")
        @Transactional(transactionManager = "other", propagation = Propagation.REQUIRES_NEW)
        public void otherManager(Runnable work) {
            work.run();
        }
    }
}
