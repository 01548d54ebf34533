package ledger;

import everlock.Everlock;
import everlock.Locked;
import everlock.ThreadLock;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.StreamHandler;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** The mistakes that an application learns of by an exception or a warning, and their remedies. */
@Service
@Profile("first")
class Mistakes implements Ledger.Scenarios {
    @Autowired Deposits deposits;
    @Autowired Everlock locks;

    @Override
    public void play(Ledger ledger) throws Exception {
        var warned = new CountDownLatch(1);
        Logger.getLogger("").addHandler(new StreamHandler() {
            @Override
            public void publish(LogRecord line) {
                if (String.valueOf(line.getMessage()).contains("careless")) {
                    warned.countDown();
                }
            }
        });
        new Thread(locks.getLock("forgotten")::lock, "careless").start();

        ledger.count("key without a text", 8, id -> deposits.byValue(new OrderId("" + id), id));
        ledger.count("key of a property", 8, id -> deposits.byProperty(new OrderId("" + id), id));
        ledger.count("key of a list", 8, id -> deposits.byValue(List.of(id, Thread.currentThread().threadId()), id));
        ledger.count("mutex of several names", 8, id -> {
            ThreadLock lock = locks.mutex("account:" + id, "till:" + Thread.currentThread().threadId()).asThreadLock();
            lock.lock();
            deposits.unlocked(id);
            lock.unlock();
        });
        ledger.count("unlock before the commit", 8, deposits::lockInside);
        // Spring Boot's log ends with the application.
        Ledger.print("warned", warned.await(30, TimeUnit.SECONDS));
    }

    @Service
    static class Deposits {
        @Autowired Accounts accounts;
        @Autowired Everlock locks;

        @Locked(key = "'order:' + #order")
        @Transactional
        public void byValue(Object order, long id) {
            accounts.add(id, 1);
        }

        @Locked(key = "'order:' + #order.text")
        @Transactional
        public void byProperty(OrderId order, long id) {
            accounts.add(id, 1);
        }

        @Transactional
        public void unlocked(long id) {
            accounts.add(id, 1);
        }

        @Transactional
        public void lockInside(long id) {
            ThreadLock lock = locks.getLock("inside");
            lock.lock();
            accounts.add(id, 1);
            lock.unlock();
        }
    }
}
