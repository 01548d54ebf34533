package shop;

import everlock.Everlock;
import everlock.Held;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.stereotype.Service;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.annotation.Transactional;

/** The application of SpringBootCheck, which compiles it together with the beans of the README. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
class Shop {
    public static void main(String[] arguments) throws InterruptedException {
        if (SpringApplication.run(Shop.class, arguments).getEnvironment().matchesProfiles("job")) {
            // Virtual threads don't keep the process alive.
            Thread.currentThread().join();
        }
    }

    /** A job that ends five seconds after SIGTERM. */
    @Bean
    Runnable report() {
        var signal = new CountDownLatch(1);
        Runtime.getRuntime().addShutdownHook(new Thread(signal::countDown));
        return () -> {
            System.out.println("the job begins in " + Thread.currentThread());
            try {
                signal.await();
                Thread.sleep(5_000);
                System.out.println("the job ends");
            } catch (InterruptedException e) {
                System.out.println("the job is interrupted");
            }
        };
    }

    @Bean
    @Profile("deposits")
    CommandLineRunner increments(JdbcTemplate database, Deposits deposits, Mistakes mistakes) {
        return arguments -> {
            database.execute("CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT)");
            System.out.println("lock inside: " + balanceAfter(database, 1, mistakes::lockInside));
            System.out.println("lock around: " + balanceAfter(database, 2, deposits::deposit));
            try {
                mistakes.callInATransaction(2, 1);
            } catch (IllegalTransactionStateException e) {
                System.out.println("lock nested: refused");
            }
        };
    }

    /** Makes 200 deposits of 1 in eight threads. */
    private static long balanceAfter(JdbcTemplate database, long id, Deposit deposit) throws Exception {
        database.update("INSERT INTO accounts VALUES (?, 0)", id);
        Callable<Void> once = () -> {
            deposit.make(id, 1);
            return null;
        };
        var threads = Executors.newFixedThreadPool(8);
        var results = threads.invokeAll(Collections.nCopies(200, once));
        threads.shutdown();
        for (var result : results) {
            result.get();
        }
        return database.queryForObject("SELECT balance FROM accounts WHERE id = ?", Long.class, id);
    }

    /** Delays each commit, as a disk would. The database of this application is in memory. */
    @Bean
    TransactionExecutionListener slowCommits() {
        return new TransactionExecutionListener() {
            @Override
            public void beforeCommit(TransactionExecution transaction) {
                LockSupport.parkNanos(20_000_000);
            }
        };
    }

    private interface Deposit {
        void make(long id, long amount) throws InterruptedException;
    }

    /** What the README warns of. */
    @Service
    static class Mistakes {
        @Autowired Everlock locks;
        @Autowired Accounts accounts;
        @Autowired Deposits deposits;

        @Transactional
        public void lockInside(long id, long amount) throws InterruptedException {
            try (Held held = locks.mutex("account:" + id).acquire()) {
                accounts.add(id, amount);
            }
        }

        @Transactional
        public void callInATransaction(long id, long amount) throws InterruptedException {
            deposits.deposit(id, amount);
        }
    }
}
