package examples;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.*;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

// block java/16
// block java/14
// block java/20

@Configuration
class LockBeans {
    // block java/17
}

@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
class Jobs {
    static final AtomicInteger RUNS = new AtomicInteger();
    final Runnable report = RUNS::incrementAndGet;

    // block java/18
}

@EnableAutoConfiguration
@EnableTransactionManagement
class Bank {
    @Bean
    DataSource source() {
        return new DriverManagerDataSource("jdbc:h2:mem:bank;DB_CLOSE_DELAY=-1");
    }

    @Bean
    DataSourceTransactionManager transactionManager(DataSource source) {
        return new DataSourceTransactionManager(source);
    }

    @Bean
    JdbcTemplate database(DataSource source) {
        var database = new JdbcTemplate(source);
        database.execute("""
                DROP ALL OBJECTS;
                CREATE TABLE accounts AS SELECT 1 id, 0 balance;
                CREATE TABLE customers AS SELECT 1 id, 100 checking, 0 savings""");
        return database;
    }
}

/** Starts the examples for Spring Boot. Each profile has one block of properties. */
class Applications {
    static final int CALLS = 12;

    interface Work {
        void run() throws Exception;
    }

    public static void main(String[] none) throws Exception {
        try (var context = start("jobs", LockBeans.class, Jobs.class, Deposits.class, Accounts.class)) {
            context.getBean(Jobs.class).nightlyReport();
            context.getBean(Jobs.class).nightlyReport();
            assertEquals(1, Jobs.RUNS.get());
            sideBySide(() -> context.getBean(Deposits.class).deposit(1, 1));
            assertEquals(CALLS, number(context, "SELECT balance FROM accounts"));
        }
        try (var context = start("staging", Transfers.class, Election.class)) {
            sideBySide(() -> context.getBean(Transfers.class).toSavings(1, 1));
            assertEquals(CALLS, number(context, "SELECT savings FROM customers"));
            var election = context.getBean(LockRegistryLeaderInitiator.class).getContext();
            for (int tries = 0; tries < 600 && !election.isLeader(); tries++) {
                Thread.sleep(100);
            }
            assertTrue(election.isLeader());
            try (Held held = context.getBean(Everlock.class).mutex("prefixed").acquire()) {
                assertTrue(plainClient().status("staging:prefixed").isLocked());
            }
            var lock = context.getBean(EverlockLockRegistry.class).obtain("order");
            lock.lock();
            assertTrue(plainClient().status("staging:shop:order").isLocked());
            lock.unlock();
            assertFalse(plainClient().status("staging:shop:order").isLocked());
        }
    }

    static Everlock plainClient() {
        return Everlock.builder().urls("http://127.0.0.1:8080").build();
    }

    static ConfigurableApplicationContext start(String profile, Class<?>... beans) {
        var builder = new SpringApplicationBuilder(Bank.class).sources(beans).profiles(profile);
        return builder.web(WebApplicationType.NONE).run();
    }

    static int number(ConfigurableApplicationContext context, String query) {
        return context.getBean(JdbcTemplate.class).queryForObject(query, Integer.class);
    }

    /** Without a lock, these calls would lose updates. */
    static void sideBySide(Work work) throws Exception {
        Callable<Void> call = () -> {
            work.run();
            return null;
        };
        var threads = Executors.newFixedThreadPool(3);
        try {
            for (var outcome : threads.invokeAll(Collections.nCopies(CALLS, call))) {
                outcome.get();
            }
        } finally {
            threads.shutdown();
        }
    }
}
