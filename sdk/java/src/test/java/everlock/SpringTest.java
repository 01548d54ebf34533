package everlock;

import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** The start of three applications takes all CPUs, so it runs alone. */
@Isolated
class SpringTest {
    @InBothModes
    void threeInstancesRunAJobOnceInEachPeriodWhileANodeRestarts(Mode mode, @TempDir Path folder)
            throws Exception {
        Path log = Files.createFile(folder.resolve("log"));
        try (var servers = new Servers(3)) {
            for (int i = 0; i < 3; i++) {
                var command = Servers.command(Servers.java(), mode.javaOptions(),
                        "-Durl=" + servers.gateway(mode).url(), Jobs.class.getName());
                servers.spawn(command.redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile())));
            }
            eventually("all have started", () -> Collections.frequency(Files.readAllLines(log), "ready") == 3);
            long first = Jobs.period() + 1;
            Callable<List<Long>> runs = () -> Files.readAllLines(log).stream().filter(line -> line.matches("\\d+"))
                    .map(line -> Long.parseLong(line) - first).filter(period -> period >= 0).toList();
            eventually("it runs", () -> runs.call().size() >= 1);
            servers.nodes.get(0).kill();
            eventually("it runs with a dead node", () -> runs.call().size() >= 2);
            servers.nodes.get(0).restart();
            eventually("it runs after the restart", () -> runs.call().size() >= 4);
            assertEquals(List.of(0L, 1L, 2L, 3L), runs.call().subList(0, 4));
        }
    }

    @Configuration
    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "10m")
    static class Jobs {
        public static void main(String[] arguments) {
            var provider = new AnnotationConfigApplicationContext(Jobs.class, Report.class).getBean(LockProvider.class);
            // The first request of a process loads many classes.
            provider.lock(new LockConfiguration(Instant.now(), "start", Duration.ofMinutes(1), Duration.ZERO));
            System.out.println("ready");
        }

        static long period() {
            // Spring may start a job some milliseconds early.
            return (System.currentTimeMillis() + 100) / 5_000;
        }

        @Bean
        LockProvider lockProvider() {
            return new EverlockLockProvider(Clients.builder(System.getProperty("url")).build());
        }
    }

    static class Report {
        @Scheduled(cron = "*/5 * * * * *")
        @SchedulerLock(name = "report", lockAtLeastFor = "2500ms")
        public void send() {
            LockAssert.assertLocked();
            System.out.println(Jobs.period());
        }
    }
}
