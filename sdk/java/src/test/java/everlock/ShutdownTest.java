package everlock;

import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.logging.LogManager;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

@Execution(ExecutionMode.SAME_THREAD)
class ShutdownTest {
    @ParameterizedTest
    @CsvSource({"PROXY, provider", "PROXY, client", "DIRECT, provider", "DIRECT, client"})
    void closingInAShutdownHookLogsEachRunningJobOnceAndKeepsItsLock(Mode mode, String closed) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            var command = Servers.command(Servers.java(), mode.javaOptions(), getClass().getName(),
                    gateway.url(), closed);
            List<String> log = servers.spawn(command.redirectErrorStream(true)).inputReader().lines().toList();
            List<String> warnings = log.stream().filter(line -> line.contains("at shutdown")).toList();
            assertLinesMatch(List.of(".*\"running\" of .* up to 3\\d{3} s.*await-termination.*"), warnings,
                    String.join("\n", log));
            assertTrue(gateway.client().status("running").isLocked());
        }
    }

    public static void main(String[] arguments) {
        Everlock locks = Clients.builder(arguments[0]).build();
        var provider = new EverlockLockProvider(locks);
        Duration hour = Duration.ofHours(1);
        provider.lock(new LockConfiguration(Instant.now(), "finished", hour, hour)).orElseThrow().unlock();
        provider.lock(new LockConfiguration(Instant.now(), "running", hour, Duration.ZERO)).orElseThrow();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            // The JDK does this in a hook of its own, which usually comes first.
            LogManager.getLogManager().reset();
            Runnable close = arguments[1].equals("provider") ? provider::close : locks::close;
            close.run();
            close.run();
        }));
    }
}
