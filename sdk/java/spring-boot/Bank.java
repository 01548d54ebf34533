package bank;

import everlock.Everlock;
import java.util.Collections;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.locks.RenewableLockRegistry;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * The application of SpringLocksCheck, which compiles it together with the beans of the README. It reads commands from
 * standard input, and begins each answer with "bank".
 */
@SpringBootApplication
class Bank {
    private static final int THREADS = 25;

    public static void main(String[] arguments) throws Exception {
        var context = SpringApplication.run(Bank.class, arguments);
        var database = context.getBean(JdbcTemplate.class);
        var transaction = context.getBean(TransactionTemplate.class);
        var locked = context.getBean(Transfers.class);
        var unlocked = context.getBean(UnlockedTransfers.class);
        System.out.println("bank ready");
        for (var commands = new Scanner(System.in); commands.hasNextLine();) {
            String[] command = commands.nextLine().split(" ", 2);
            System.out.println("bank " + switch (command[0]) {
                case "update" -> database.update(command[1]);
                case "query" -> database.queryForObject(command[1], String.class);
                case "locked" -> together(() -> locked.toSavings(1, 1));
                case "nested" -> together(() -> transaction.executeWithoutResult(it -> locked.toSavings(1, 1)));
                case "unlocked" -> together(() -> unlocked.toSavings(1, 1));
                default -> throw new IllegalArgumentException(command[0]);
            });
        }
    }

    private static String together(Runnable transfer) throws Exception {
        var start = new CyclicBarrier(THREADS);
        Callable<Void> once = () -> {
            start.await();
            transfer.run();
            return null;
        };
        var threads = Executors.newFixedThreadPool(THREADS);
        var results = threads.invokeAll(Collections.nCopies(THREADS, once));
        threads.shutdown();
        for (var result : results) {
            result.get();
        }
        return "done";
    }

    /** Delays each commit, as a disk would. The database of this application is in memory. */
    @Bean
    TransactionExecutionListener slowCommits() {
        return new TransactionExecutionListener() {
            @Override
            public void beforeCommit(TransactionExecution transaction) {
                LockSupport.parkNanos(50_000_000);
            }
        };
    }

    /** Prints the token of each term, and the times at which its lock is valid. Linux has one such clock for all. */
    @Service
    static class Leadership {
        @Autowired Everlock locks;
        @Autowired RenewableLockRegistry registry;
        private final AtomicLong term = new AtomicLong();

        @EventListener
        void begin(OnGrantedEvent event) {
            long token = locks.getLock("shop:leader").token();
            term.set(token);
            var witness = new Thread(() -> {
                for (long now = System.nanoTime(); isValid() && term.get() == token; now = System.nanoTime()) {
                    System.out.println("leads " + token + " " + now);
                    LockSupport.parkNanos(20_000_000);
                }
            });
            witness.setDaemon(true);
            witness.start();
        }

        @EventListener
        void end(OnRevokedEvent event) {
            System.out.println("revoked " + term.getAndSet(0));
        }

        private boolean isValid() {
            try {
                registry.renewLock("leader");
                return true;
            } catch (IllegalStateException e) {
                return false;
            }
        }
    }
}
