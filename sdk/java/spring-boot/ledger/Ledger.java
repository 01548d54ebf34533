package ledger;

import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongConsumer;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.Ordered;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.transaction.annotation.EnableTransactionManagement;

/**
 * The application of SpringLedgerCheck, which compiles it together with the first example of {@code @Locked}. It starts
 * once for each order of the advisors. Each scenario has accounts of its own, and prints their balances after "ledger".
 */
@SpringBootApplication
@EnableScheduling
class Ledger {
    private final AtomicLong accounts = new AtomicLong();
    @Autowired JdbcTemplate database;

    public static void main(String[] arguments) throws Exception {
        for (String order : new String[] {"first", "last"}) {
            var application = new SpringApplication(Ledger.class);
            application.setAdditionalProfiles(order);
            try (var context = application.run(arguments)) {
                Ledger ledger = context.getBean(Ledger.class);
                for (Scenarios scenarios : context.getBeansOfType(Scenarios.class).values()) {
                    scenarios.play(ledger);
                }
            }
        }
    }

    @Bean
    static CacheManager caches() {
        return new ConcurrentMapCacheManager();
    }

    long open() {
        database.update("INSERT INTO account (id, balance) VALUES (?, 0)", accounts.incrementAndGet());
        return accounts.get();
    }

    long balance(long id) {
        return database.queryForObject("SELECT balance FROM account WHERE id = ?", Long.class, id);
    }

    /** Makes the deposits to a new account in eight threads. */
    void count(String scenario, int deposits, LongConsumer deposit) throws Exception {
        long id = open();
        var threads = Executors.newFixedThreadPool(8);
        Callable<String> once = () -> outcome(() -> deposit.accept(id));
        var results = threads.invokeAll(Collections.nCopies(deposits, once));
        threads.shutdown();
        String worst = "ok";
        for (var result : results) {
            worst = result.get().equals("ok") ? worst : result.get();
        }
        print(scenario, worst + " " + balance(id));
    }

    static void inNewThread(Runnable work) {
        new Thread(work).start();
    }

    static String outcome(Runnable work) {
        try {
            work.run();
            return "ok";
        } catch (RuntimeException e) {
            System.out.println(e);
            return e.getClass().getSimpleName();
        }
    }

    static void print(String scenario, Object result) {
        System.out.println("ledger " + scenario + ": " + result);
    }

    interface Scenarios {
        void play(Ledger ledger) throws Exception;
    }

    @Configuration
    @Profile("first")
    @EnableAsync(order = 0)
    @EnableCaching(order = 0)
    @EnableRetry(order = 0)
    @EnableTransactionManagement(order = 1, proxyTargetClass = true)
    static class First {
    }

    /** These are Spring's defaults. */
    @Configuration
    @Profile("last")
    @EnableAsync(order = Ordered.LOWEST_PRECEDENCE)
    @EnableCaching
    @EnableRetry
    static class Last {
    }
}
