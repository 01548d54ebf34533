package everlock;

import static java.util.concurrent.TimeUnit.MINUTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.HashSet;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.Around;
import org.aspectj.lang.annotation.Aspect;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.annotation.AdviceMode;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.EnableAspectJAutoProxy;
import org.springframework.context.event.EventListener;
import org.springframework.core.Ordered;
import org.springframework.core.PriorityOrdered;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.retry.annotation.Retryable;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.AsyncAnnotationAdvisor;
import org.springframework.scheduling.annotation.AsyncAnnotationBeanPostProcessor;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** {@link Locked} beside other advice. Each piece of work reports whether its own thread holds the lock. */
class LockedAdvisorsTest {
    private static final int FIRST = Ordered.HIGHEST_PRECEDENCE;
    private static final int LAST = Ordered.LOWEST_PRECEDENCE;

    private final FakeEverlock fake = new FakeEverlock();
    private final ThreadLock lock = fake.client().getLock("a");
    private final Witness witness = new Witness(lock, new LinkedBlockingQueue<>());
    private final DataSourceTransactionManager transactions =
            new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID()));
    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

    @AfterEach
    void stop() {
        context.close();
    }

    @ParameterizedTest
    @ValueSource(classes = {Defaults.class, First.class, Last.class})
    void eachAdviceKeepsTheLockAroundTheWork(Class<?> order) throws Exception {
        start(order, Work.class);
        Work work = context.getBean(Work.class);
        witness.expect("scheduled");

        // The caller of an asynchronous method does not wait for the lock.
        fake.setBusy("a", true);
        work.async();
        fake.setBusy("a", false);
        witness.expect("async", "commit");
        work.transactional();
        witness.expect("transactional", "commit");
        work.retried(new AtomicInteger());
        witness.expect("retried", "retried", "commit");
        work.resilient(new AtomicInteger());
        witness.expect("resilient", "resilient", "commit");
        work.all(new AtomicInteger());
        witness.expect("all", "all", "commit");
        assertEquals(List.of(1, 1), List.of(work.cached(1), work.cached(1)));
        witness.expect("cached");
        new TransactionTemplate(transactions).executeWithoutResult(it -> context.publishEvent(new Event()));
        witness.expect("event", "before commit", "after commit", "commit");
        Servers.eventually("it is free", () -> !lock.isLocked());
        assertTrue(witness.reports.isEmpty(), witness.reports.toString());
        fake.setUnavailable(true);
        assertThrows(UnavailableException.class, () -> work.cached(1));
    }

    @ParameterizedTest
    @ValueSource(classes = {Defaults.class, First.class})
    void anAsynchronousMethodKeepsItsLockUntilItsFutureIsDone(Class<?> order) throws Exception {
        start(order, Futures.class);
        Futures bean = context.getBean(Futures.class);
        var rest = new CompletableFuture<String>();
        CompletableFuture<String> result = bean.finish(rest);
        witness.expect("begun");
        Servers.eventually("it waits", () -> rest.getNumberOfDependents() > 0);
        assertTrue(lock.isLocked());
        rest.complete("done");
        assertEquals("done", result.get());
        assertFalse(lock.isLocked());

        var failed = CompletableFuture.<String>failedFuture(new ArithmeticException());
        assertInstanceOf(ArithmeticException.class,
                assertThrows(ExecutionException.class, bean.finish(failed)::get).getCause());
        fake.setUnavailable(true);
        assertInstanceOf(UnavailableException.class,
                assertThrows(ExecutionException.class, bean.finish(rest)::get).getCause());
    }

    @Test
    void theLockFollowsAnAsyncWithinAnotherProxy() throws Exception {
        start(AsyncFirst.class, TransactionsNext.class, Asynchronous.class);
        Asynchronous bean = context.getBean(Asynchronous.class);
        assertInstanceOf(Advised.class, AopProxyUtils.getSingletonTarget(bean));
        bean.work();
        witness.expect("asynchronous");
        bean.commit();
        witness.expect("synchronous", "commit");
    }

    @ParameterizedTest
    @CsvSource({"Defaults, 1, 2", "First, 1, 1"})
    void theOrderDecidesWhetherARetryTakesANewLock(String order, int ofSpringRetry, int ofSpring) throws Exception {
        start(Class.forName(getClass().getName() + "$" + order), Failing.class);
        Failing bean = context.getBean(Failing.class);
        var tokens = new HashSet<Long>();
        assertThrows(IllegalStateException.class, () -> bean.fail(() -> tokens.add(lock.token())));
        assertEquals(ofSpringRetry, tokens.size());
        tokens.clear();
        assertThrows(IllegalStateException.class, () -> bean.failTwice(() -> tokens.add(lock.token())));
        assertEquals(ofSpring, tokens.size());
    }

    @Test
    void aRetryDoesNotRunTheMethodWithoutItsLock() {
        start(Defaults.class, Failing.class);
        var runs = new AtomicInteger();
        assertThrows(LockLostException.class, () -> context.getBean(Failing.class).fail(() -> {
            if (runs.incrementAndGet() == 1) {
                fake.lose("a");
            }
        }));
        assertEquals(1, runs.get());
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void theThreadOfAnUnknownAspectTakesTheLockOver(boolean waits) throws Exception {
        context.registerBean(OtherThread.class, () -> new OtherThread(waits));
        start(Aspects.class, Plain.class);
        new TransactionTemplate(transactions).executeWithoutResult(it -> context.getBean(Plain.class).work());
        witness.expect("plain");
        Servers.eventually("it is free", () -> !lock.isLocked());
    }

    @Test
    void anAsyncThatTheLockCannotFollowStopsTheStart() {
        assertStops("AspectJ hands it to another thread", Woven.class, Asynchronous.class);
    }

    @Test
    void anAsyncBehindAllOtherAdviceStopsTheStart() {
        appendAsync();
        assertStops("has put @Async behind all other advice", Asynchronous.class);
    }

    @Test
    void anAsyncInAFrozenProxyStopsTheStart() {
        var proxy = new ProxyFactory(new Asynchronous());
        proxy.addAdvisor(new AsyncAnnotationAdvisor());
        proxy.setFrozen(true);
        context.registerBean("frozen", Object.class, () -> proxy.getProxy());
        assertStops("its proxy for @Async is frozen");
    }

    @Test
    void anAsyncMethodMayCallTheLockedMethodOfAnotherBean() throws Exception {
        appendAsync();
        start(Caller.class, Plain.class);
        context.getBean(Caller.class).call();
        witness.expect("plain");
    }

    private void appendAsync() {
        context.registerBean(AsyncAnnotationBeanPostProcessor.class, () -> {
            var processor = new AsyncAnnotationBeanPostProcessor();
            processor.setBeforeExistingAdvisors(false);
            return processor;
        });
    }

    private void start(Class<?>... classes) {
        context.registerBean(Everlock.class, fake::client);
        context.registerBean(Witness.class, () -> witness);
        context.registerBean(DataSourceTransactionManager.class, () -> transactions);
        context.registerBean(ConcurrentMapCacheManager.class, () -> new ConcurrentMapCacheManager());
        new LockedSupport().initialize(context);
        List.of(classes).forEach(context::register);
        context.refresh();
    }

    private void assertStops(String cause, Class<?>... classes) {
        String message = assertThrows(RuntimeException.class, () -> start(classes)).getMessage();
        assertTrue(message.contains(cause) && message.contains("call a @Locked method of another bean"), message);
    }

    record Witness(ThreadLock lock, BlockingQueue<String> reports) {
        void report(String step) {
            reports.add(step + (lock.isHeldByCurrentThread() ? "" : " without the lock"));
        }

        /** Also reports the commit of this thread's transaction. */
        void reportWithCommit(String step) {
            report(step);
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    report("commit");
                }
            });
        }

        void expect(String... steps) throws InterruptedException {
            for (String step : steps) {
                assertEquals(step, reports.poll(1, MINUTES));
            }
        }
    }

    record Event() {
    }

    @EnableAsync
    @EnableCaching
    @EnableResilientMethods
    @EnableRetry
    @EnableScheduling
    @EnableTransactionManagement
    static class Defaults {
    }

    @EnableAsync(order = 0)
    @EnableCaching(order = 0)
    @EnableResilientMethods(order = 1)
    @EnableRetry(order = FIRST + 1)
    @EnableScheduling
    @EnableTransactionManagement(order = 1)
    static class First {
    }

    @EnableAsync(order = LAST - 1)
    @EnableCaching(order = LAST)
    @EnableResilientMethods(order = LAST)
    @EnableRetry(order = LAST - 2)
    @EnableScheduling
    @EnableTransactionManagement(order = LAST - 1)
    static class Last {
    }

    /** It processes each bean before the creator of proxies does. */
    static class AsyncFirst extends AsyncAnnotationBeanPostProcessor implements PriorityOrdered {
        private static final long serialVersionUID = 1L;
    }

    @EnableTransactionManagement(proxyTargetClass = true)
    static class TransactionsNext {
    }

    @EnableAsync(mode = AdviceMode.ASPECTJ)
    static class Woven {
    }

    @EnableAspectJAutoProxy
    static class Aspects {
    }

    static class Work {
        @Autowired Witness witness;

        @Scheduled(fixedDelay = 3_600_000)
        @Locked(key = "'a'")
        public void scheduled() {
            witness.report("scheduled");
        }

        @Async
        @Locked(key = "'a'")
        @Transactional
        public void async() {
            witness.reportWithCommit("async");
        }

        @Transactional
        @Locked(key = "'a'")
        public void transactional() {
            witness.reportWithCommit("transactional");
        }

        @Retryable(backoff = @Backoff(1))
        @Locked(key = "'a'")
        @Transactional
        public void retried(AtomicInteger runs) {
            failOnce(runs, "retried");
        }

        @org.springframework.resilience.annotation.Retryable(delay = 1)
        @Locked(key = "'a'")
        @Transactional
        public void resilient(AtomicInteger runs) {
            failOnce(runs, "resilient");
        }

        @Locked(key = "'a'")
        @Async
        @Retryable(backoff = @Backoff(1))
        @org.springframework.resilience.annotation.Retryable(delay = 1)
        @Transactional
        public void all(AtomicInteger runs) {
            failOnce(runs, "all");
        }

        @Cacheable("numbers")
        @Locked(key = "'a'")
        public int cached(int number) {
            witness.report("cached");
            return number;
        }

        @EventListener
        @Locked(key = "'a'")
        public void on(Event event) {
            witness.report("event");
        }

        @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
        @Locked(key = "'a'")
        public void beforeCommit(Event event) {
            witness.report("before commit");
        }

        @TransactionalEventListener
        @Locked(key = "'a'")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void afterCommit(Event event) {
            witness.reportWithCommit("after commit");
        }

        private void failOnce(AtomicInteger runs, String step) {
            witness.reportWithCommit(step);
            if (runs.incrementAndGet() == 1) {
                throw new IllegalStateException("try again");
            }
        }
    }

    @Async
    static class Futures {
        @Autowired Witness witness;

        @Locked(key = "'a'")
        public CompletableFuture<String> finish(CompletableFuture<String> rest) {
            witness.report("begun");
            return rest;
        }
    }

    static class Failing {
        @Retryable(backoff = @Backoff(1))
        @Locked(key = "'a'")
        public void fail(Runnable work) {
            work.run();
            throw new IllegalStateException("try again");
        }

        @org.springframework.resilience.annotation.Retryable(maxRetries = 1, delay = 1)
        @Locked(key = "'a'")
        public void failTwice(Runnable work) {
            fail(work);
        }
    }

    static class Plain {
        @Autowired Witness witness;

        @Locked(key = "'a'")
        public void work() {
            witness.report("plain");
        }
    }

    static class Asynchronous {
        @Autowired Witness witness;

        @Async
        @Locked(key = "'a'")
        public void work() {
            witness.report("asynchronous");
        }

        @Locked(key = "'a'")
        @Transactional
        public void commit() {
            witness.reportWithCommit("synchronous");
        }
    }

    static class Caller {
        @Autowired Plain plain;

        @Async
        public void call() {
            plain.work();
        }
    }

    /** Like a bulkhead with a pool of its own. */
    @Aspect
    static class OtherThread {
        private final boolean waits;

        OtherThread(boolean waits) {
            this.waits = waits;
        }

        @Around("@annotation(everlock.Locked)")
        public Object move(ProceedingJoinPoint call) throws InterruptedException {
            var done = new CountDownLatch(waits ? 1 : 0);
            new Thread(() -> {
                try {
                    call.proceed();
                } catch (Throwable e) {
                    throw new IllegalStateException(e);
                } finally {
                    done.countDown();
                }
            }).start();
            done.await();
            return null;
        }
    }
}
