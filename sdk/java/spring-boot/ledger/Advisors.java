package ledger;

import everlock.Everlock;
import everlock.Locked;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.event.EventListener;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.Retryable;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Makes eight deposits at once through each advice that applications put beside {@code @Locked}. */
@Service
class Advisors implements Ledger.Scenarios {
    @Autowired Methods methods;
    @Autowired ApplicationEventPublisher events;
    @Autowired TransactionTemplate transaction;

    @Override
    public void play(Ledger ledger) throws Exception {
        var numbers = new AtomicLong();
        ledger.count("transactional", 8, methods::transactional);
        ledger.count("async", 8, id -> {
            var done = new CompletableFuture<Integer>();
            methods.async(id, done);
            done.join();
        });
        ledger.count("future", 8, id -> methods.future(id).join());
        ledger.count("retry", 8, id -> methods.retried(id, new AtomicBoolean()));
        ledger.count("cache", 8, id -> methods.cached(id, numbers.incrementAndGet()));
        ledger.count("event", 8, id -> events.publishEvent(new Paid(id)));
        ledger.count("after commit", 8, id -> transaction.executeWithoutResult(it -> events.publishEvent(new Due(id))));
        Ledger.print("scheduled with the lock", methods.scheduled().get());
    }

    record Paid(long id) {
    }

    record Due(long id) {
    }

    @Service
    static class Methods {
        @Autowired Accounts accounts;
        @Autowired Everlock locks;
        private final CompletableFuture<Boolean> scheduled = new CompletableFuture<>();

        @Transactional
        @Locked(key = "'account:' + #id")
        public void transactional(long id) {
            accounts.add(id, 1);
        }

        @Async
        @Locked(key = "'account:' + #id")
        @Transactional
        public void async(long id, CompletableFuture<Integer> done) {
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCompletion(int status) {
                    done.complete(status);
                }
            });
            accounts.add(id, 1);
        }

        /** A further thread does the work. */
        @Async
        @Locked(key = "'account:' + #id")
        public CompletableFuture<Account> future(long id) {
            return CompletableFuture.supplyAsync(() -> accounts.save(accounts.add(id, 1)), Ledger::inNewThread);
        }

        @Retryable(backoff = @Backoff(1))
        @Locked(key = "'account:' + #id")
        @Transactional
        public void retried(long id, AtomicBoolean hasFailed) {
            accounts.add(id, 1);
            if (!hasFailed.getAndSet(true)) {
                throw new IllegalStateException("try again");
            }
        }

        @Cacheable("receipts")
        @Locked(key = "'account:' + #id")
        @Transactional
        public long cached(long id, long number) {
            return accounts.add(id, 1).balance;
        }

        @EventListener
        @Locked(key = "'account:' + #event.id")
        @Transactional
        public void on(Paid event) {
            accounts.add(event.id(), 1);
        }

        @TransactionalEventListener
        @Locked(key = "'account:' + #event.id")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void on(Due event) {
            accounts.add(event.id(), 1);
        }

        @Scheduled(fixedDelay = 3_600_000)
        @Async
        @Locked(key = "'tick'")
        public void tick() {
            scheduled.complete(locks.getLock("tick").isHeldByCurrentThread());
        }

        public CompletableFuture<Boolean> scheduled() {
            return scheduled;
        }
    }
}
