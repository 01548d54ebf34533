package everlock;

import static everlock.Servers.inThread;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.core.Ordered;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** The calls of {@link Locked} methods. The double lets a test lose a lock at an exact point. */
class LockedTest {
    private final FakeEverlock fake = new FakeEverlock();
    private final ThreadLock account = fake.client().getLock("account:7");
    private final DriverManagerDataSource source =
            new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1");
    private final JdbcTemplate database = new JdbcTemplate(source);
    private final DataSourceTransactionManager transactions = new DataSourceTransactionManager(source);
    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

    @AfterEach
    void stop() {
        context.close();
    }

    @Test
    void theLockWrapsTheTransaction() throws Exception {
        var steps = new ArrayList<String>();
        transactions.addListener(new TransactionExecutionListener() {
            @Override
            public void beforeBegin(TransactionExecution transaction) {
                steps.add("begin " + account.isHeldByCurrentThread());
            }

            @Override
            public void afterCommit(TransactionExecution transaction, Throwable failure) {
                steps.add("commit " + account.isHeldByCurrentThread());
            }
        });
        Accounts accounts = start(Accounts.class);
        assertTrue(accounts.change(7, () -> accounts.call(7, account::isHeldByCurrentThread)));
        assertEquals(List.of("begin true", "commit true"), steps);
        assertFalse(account.isLocked());
    }

    @Test
    void anActiveTransactionKeepsTheLockUntilItHasCompleted() {
        Accounts accounts = start(Accounts.class);
        for (boolean rollsBack : List.of(false, true)) {
            new TransactionTemplate(transactions).executeWithoutResult(transaction -> {
                assertEquals("1", Contender.outcome(() -> accounts.change(7, () -> 1)));
                assertEquals("IOException", Contender.outcome(() -> accounts.call(7, LockedTest::failure)));
                assertTrue(account.isHeldByCurrentThread());
                if (rollsBack) {
                    transaction.setRollbackOnly();
                }
            });
            assertFalse(account.isLocked());
        }
    }

    @Test
    void aLossBeforeTheCommitRollsBack() throws Exception {
        Accounts accounts = start(Accounts.class);
        database.execute("CREATE TABLE entries (id INT)");
        Callable<Integer> insert = () -> database.update("INSERT INTO entries VALUES (1)");
        assertThrows(LockLostException.class, () -> accounts.change(7, () -> {
            fake.lose("account:7");
            return insert.call();
        }));
        assertThrows(LockLostException.class, () -> new TransactionTemplate(transactions).executeWithoutResult(it -> {
            assertEquals("1", Contender.outcome(() -> accounts.change(7, insert)));
            fake.lose("account:7");
        }));
        accounts.change(7, insert);
        assertEquals(1, database.queryForObject("SELECT COUNT(*) FROM entries", Integer.class));
        assertEquals(0, fake.client().entries().size());
    }

    @Test
    void aLossDoesNotReplaceTheExceptionOfTheWork() {
        Accounts accounts = start(Accounts.class);
        var error = assertThrows(IOException.class, () -> accounts.call(7, () -> {
            fake.advance(ofMinutes(10));
            return failure();
        }));
        assertTrue(assertInstanceOf(LockLostException.class, error.getSuppressed()[0]).isTimeLimit());
    }

    @Test
    void theMethodDoesNotRunWithoutItsLock() throws Exception {
        Accounts accounts = start(Accounts.class);
        account.lock();
        inThread(() -> assertThrows(ContendedException.class, () -> accounts.call(7, LockedTest::failure))).get();
        account.unlock();
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> accounts.call(7, LockedTest::failure));
        Thread.currentThread().interrupt();
        assertThrows(EverlockException.class, () -> accounts.isHeld("a", "a"));
        assertTrue(Thread.interrupted());
        fake.setUnavailable(true);
        assertThrows(UnavailableException.class, () -> accounts.call(7, LockedTest::failure));
    }

    @Test
    void theValueOfAKeyStaysText() {
        Accounts accounts = start(Accounts.class);
        for (String text : List.of("#{1 + 1}", "${wait}", "T(java.lang.Math).abs(-1)", "' + #p1 + '")) {
            assertTrue(accounts.isHeld(text, text));
        }
        assertTrue(accounts.isHeld(42L, "42"));
        for (Object useless : new Object[] {null, "", "x".repeat(513), new Object()}) {
            var error = assertThrows(IllegalArgumentException.class, () -> accounts.isHeld(useless, "a"));
            assertTrue(error.getMessage().contains("Accounts.isHeld has no usable key"), error.getMessage());
        }
        var error = assertThrows(IllegalArgumentException.class, () -> accounts.call(new Object(), () -> 1));
        assertTrue(error.getMessage().contains("no toString"), error.getMessage());
    }

    @Test
    void anInterfaceOrASuperclassMayHaveTheAnnotation() throws Exception {
        Class<?>[] interfaces = {Store.class};
        context.registerBean("generated", Object.class, () -> Proxy.newProxyInstance(getClass().getClassLoader(),
                interfaces, (self, method, arguments) -> method.getName().equals("save")
                        ? account.isHeldByCurrentThread() : method.invoke(this, arguments)));
        context.registerBean("plain", PlainStore.class);
        context.registerBean("transactional", TransactionalStore.class);
        start(Accounts.class);
        for (String name : List.of("generated", "plain", "transactional")) {
            @SuppressWarnings("unchecked")
            Store<Integer> store = context.getBean(name, Store.class);
            assertTrue(store.save(7), name);
        }
        assertTrue(context.getBean("plain", PlainStore.class).save(7));
    }

    @ParameterizedTest
    @ValueSource(classes = {Circular.class, TransactionalCircular.class})
    void aCallThroughACircularReferenceHasTheLock(Class<? extends Circular> bean) {
        assertTrue(start(bean).callItself());
    }

    @Test
    void aBeanOfAnotherScopeHasTheLockOnce() {
        assertEquals(1, start(Scoped.class).holdCount());
    }

    @Test
    void aScheduledOrAsynchronousMethodHasTheLockInItsOwnThread() throws Exception {
        Background background = start(Background.class);
        var asynchronous = new CompletableFuture<Boolean>();
        background.later(asynchronous);
        assertTrue(asynchronous.get());
        assertTrue(background.scheduled().get());
    }

    private <T> T start(Class<T> bean) {
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("wait", "50ms")));
        context.registerBean(Everlock.class, fake::client);
        context.registerBean(DataSourceTransactionManager.class, () -> transactions);
        context.register(Application.class, bean);
        context.refresh();
        return context.getBean(bean);
    }

    private static Object failure() throws IOException {
        throw new IOException("the work has failed");
    }

    @Import(LockedSupport.class)
    @EnableTransactionManagement(order = Ordered.HIGHEST_PRECEDENCE)
    @EnableAsync
    @EnableScheduling
    static class Application {
    }

    static class Accounts {
        @Autowired Everlock locks;

        @Locked(key = "'account:' + #id")
        @Transactional
        public <T> T change(long id, Callable<T> work) throws Exception {
            return work.call();
        }

        @Locked(key = "'account:' + #p0", waitFor = "${wait}", timeLimit = "10m")
        <T> T call(Object id, Callable<T> work) throws Exception {
            return work.call();
        }

        @Locked(key = "#key")
        protected boolean isHeld(Object key, String name) {
            return locks.getLock(name).isHeldByCurrentThread();
        }
    }

    interface Store<T> {
        @Locked(key = "'account:' + #id")
        boolean save(T id);
    }

    static class PlainStore implements Store<Integer> {
        @Autowired Everlock locks;

        @Override
        public boolean save(Integer renamed) {
            return locks.getLock("account:7").isHeldByCurrentThread();
        }
    }

    /** Spring gives it a proxy of the JDK, since it has an interface. */
    @Transactional
    static class TransactionalStore extends PlainStore {
        @Override
        public boolean save(Integer id) {
            return super.save(id);
        }
    }

    static class Circular {
        @Autowired Everlock locks;
        @Autowired Circular self;

        public boolean callItself() {
            return self.isHeld();
        }

        @Locked(key = "'circular'")
        public boolean isHeld() {
            return locks.getLock("circular").isHeldByCurrentThread();
        }
    }

    static class TransactionalCircular extends Circular {
        @Override
        @Transactional
        public boolean isHeld() {
            return super.isHeld();
        }
    }

    @Scope(value = "prototype", proxyMode = ScopedProxyMode.TARGET_CLASS)
    static class Scoped {
        @Autowired Everlock locks;

        @Locked(key = "'scoped'")
        public int holdCount() {
            return locks.getLock("scoped").getHoldCount();
        }
    }

    static class Background {
        @Autowired Everlock locks;
        private final CompletableFuture<Boolean> scheduled = new CompletableFuture<>();

        @Async
        @Locked(key = "'later'")
        public void later(CompletableFuture<Boolean> result) {
            result.complete(locks.getLock("later").isHeldByCurrentThread());
        }

        @Scheduled(fixedDelay = 3_600_000)
        @Locked(key = "'tick'")
        public void tick() {
            scheduled.complete(locks.getLock("tick").isHeldByCurrentThread());
        }

        public CompletableFuture<Boolean> scheduled() {
            return scheduled;
        }
    }
}
