package ledger;

import everlock.Locked;
import jakarta.persistence.EntityManager;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiConsumer;
import java.util.function.LongConsumer;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;

/** Which transactions check the lock before their commit, and which keep it. */
@Service
@Profile("last")
class Commits implements Ledger.Scenarios {
    @Autowired Wrappers locked;
    @Autowired Accounts accounts;
    @Autowired ApplicationEventPublisher events;
    @Autowired EntityManager entities;
    @Autowired TransactionTemplate transaction;

    @Override
    public void play(Ledger ledger) throws Exception {
        lose(ledger, "other bean", (id, rival) -> locked.briefly(id, () -> locked.unlocked(() -> {
            accounts.add(id, 1);
            rival.run();
        })));
        lose(ledger, "repository", accounts::addBriefly);
        lose(ledger, "listener", (id, rival) -> locked.brieflyInTransaction(id, () -> {
            accounts.add(id, 1);
            events.publishEvent(new Pause(rival));
        }));
        lose(ledger, "flush", (id, rival) ->
                locked.brieflyInTransaction(id, () -> accounts.add(id, 1).duringFlush = rival));
        lose(ledger, "flush of the caller", (id, rival) -> transaction.executeWithoutResult(it ->
                locked.brieflyInTransaction(id, () -> accounts.add(id, 1).duringFlush = rival)));

        ledger.count("read only", 1, id -> locked.readOnly(id, () -> accounts.save(new Account())));
        Ledger.print("stored without a flush", accounts.existsById(0L));
        ledger.count("manual flush", 1, id -> locked.required(id, () -> {
            entities.unwrap(Session.class).setHibernateFlushMode(FlushMode.MANUAL);
            accounts.add(id, 1);
        }));
        var updates = new AtomicInteger();
        ledger.count("always dirty", 1, id -> locked.required(id, () -> {
            Account account = accounts.add(id, 1);
            account.memo = new Account.Memo();
            account.duringFlush = updates::incrementAndGet;
        }));
        Ledger.print("updates", updates);
        ledger.count("required", 8, id ->
                transaction.executeWithoutResult(it -> locked.required(id, () -> accounts.add(id, 1))));
        cross(ledger, "requires new", id -> locked.apart(id, () -> accounts.add(id, 1)));
        cross(ledger, "requires new in a repository", accounts::addApart);
    }

    /** A deposit of 1 pauses until its time limit has let a rival deposit 100. Its commit would overwrite that. */
    private void lose(Ledger ledger, String scenario, BiConsumer<Long, Runnable> deposit) {
        long id = ledger.open();
        var start = new CompletableFuture<Void>();
        CompletableFuture<Void> rival =
                start.thenRunAsync(() -> locked.required(id, () -> accounts.add(id, 100)), Ledger::inNewThread);
        Runnable pause = () -> {
            start.complete(null);
            rival.join();
        };
        String outcome = Ledger.outcome(() -> deposit.accept(id, pause));
        // On a busy machine, the limit may come before the pause.
        pause.run();
        Ledger.print("loss in " + scenario, outcome + " " + ledger.balance(id));
    }

    /** Two orders have the same two items in opposite order. */
    private void cross(Ledger ledger, String scenario, LongConsumer deposit) throws Exception {
        List<Long> items = List.of(ledger.open(), ledger.open());
        var orders = new AtomicInteger();
        var between = new CyclicBarrier(2);
        ledger.count(scenario, 2, unused -> transaction.executeWithoutResult(it -> {
            int first = orders.getAndIncrement();
            deposit.accept(items.get(first));
            Visits.await(between);
            deposit.accept(items.get(1 - first));
        }));
        Ledger.print("items", items.stream().map(ledger::balance).toList());
    }

    record Pause(Runnable action) {
    }

    @Service
    static class Wrappers {
        @Locked(key = "'account:' + #id", timeLimit = "1s")
        public void briefly(long id, Runnable work) {
            work.run();
        }

        @Locked(key = "'account:' + #id", timeLimit = "1s")
        @Transactional
        public void brieflyInTransaction(long id, Runnable work) {
            work.run();
        }

        @Transactional
        public void unlocked(Runnable work) {
            work.run();
        }

        @Locked(key = "'account:' + #id")
        @Transactional
        public void required(long id, Runnable work) {
            work.run();
        }

        @Locked(key = "'account:' + #id")
        @Transactional(readOnly = true)
        public void readOnly(long id, Runnable work) {
            work.run();
        }

        @Locked(key = "'account:' + #id", waitFor = "20s")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void apart(long id, Runnable work) {
            work.run();
        }

        @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
        public void on(Pause pause) {
            pause.action().run();
        }
    }
}
