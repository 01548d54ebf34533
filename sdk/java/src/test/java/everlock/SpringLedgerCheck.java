package everlock;

import static java.util.concurrent.TimeUnit.MINUTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.BeforeParameterizedClassInvocation;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

/**
 * Counts balances under {@link Locked} with JPA and PostgreSQL. One process plays all scenarios of spring-boot/ledger,
 * and the tests read its results. scripts/check-frameworks starts it, and sets the properties.
 */
@Isolated
@ParameterizedClass
@EnumSource(Mode.class)
class SpringLedgerCheck {
    private static boolean hasSpring7;
    private static String log;

    @Parameter
    Mode mode;

    @BeforeParameterizedClassInvocation
    static void play(Mode mode, @TempDir Path classes, @TempDir Path data) throws Exception {
        hasSpring7 = !BootLibraries.ofLedger().contains("spring-context-6");
        compile(classes);
        try (var servers = new Servers(1)) {
            var database = servers.postgres(data);
            Path output = classes.resolve("log");
            Process ledger = servers.spawn(Servers.command(Servers.JAVA, "-XX:TieredStopAtLevel=1",
                    "-XX:+UseSerialGC", mode.javaOptions(), "-cp", classes + ":" + BootLibraries.ofLedger(),
                    "ledger.Ledger", servers.gateway(mode).arguments(), "--everlock.lease=1m",
                    "--server.address=127.0.0.1", "--server.port=0", "--spring.jpa.hibernate.ddl-auto=create",
                    "--spring.datasource.url=jdbc:postgresql://" + database.address() + "/postgres?user=postgres",
                    "--spring.datasource.hikari.maximum-pool-size=20")
                    .redirectErrorStream(true).redirectOutput(output.toFile()));
            try {
                ledger.waitFor(4, MINUTES);
            } finally {
                ledger.destroyForcibly().waitFor();
                database.stop();
            }
            log = Files.readString(output);
            assertEquals(0, ledger.exitValue(), log);
        }
    }

    @Test
    void eachAdviceKeepsAllDepositsInBothOrders() {
        for (String advice : List.of("transactional", "async", "future", "retry", "cache", "event", "after commit")) {
            expect(advice, "ok 8", "ok 8");
        }
        expect("scheduled with the lock", "true", "true");
        if (hasSpring7) {
            expect("resilient", "ok 8", "ok 8");
            expect("resilient future", "ok 8", "ok 8");
        }
    }

    @Test
    void aKeyThatWouldLoseDepositsIsRefusedAndItsRemedyKeepsThem() {
        expect("key without a text", "IllegalArgumentException 0");
        expect("key of a property", "ok 8");
        expect("key of a list", "IllegalArgumentException 0");
        expect("mutex of several names", "ok 8");
    }

    @Test
    void noCommitAfterALossOverwritesTheNextHolder() {
        for (String place : List.of("other bean", "repository", "listener", "flush", "flush of the caller")) {
            expect("loss in " + place, "LockLostException 100");
        }
    }

    @Test
    void theCheckWritesNothingThatTheCommitWouldNot() {
        expect("read only", "ok 0");
        expect("stored without a flush", "false");
        expect("manual flush", "ok 0");
        expect("always dirty", "ok 1");
        expect("updates", "1");
    }

    @Test
    void onlyANewTransactionReleasesBeforeItsCallerCommits() {
        expect("required", "ok 8");
        expect("requires new", "ok 0");
        expect("requires new in a repository", "ok 0");
        expect("items", "[2, 2]", "[2, 2]");
    }

    @Test
    void anEarlyUnlockAndAnEndedThreadGetOneWarningEach() {
        expect("unlock before the commit", "ok [1-8]");
        expect("warned", "true");
        assertLinesMatch(List.of(".*WARN.*\\[inside\\]: the lock was released before .*"), lines("released before"));
        assertLinesMatch(List.of(".*WARN.*\\[forgotten\\]: the thread \"careless\" .*"), lines("has ended without"));
    }

    @Test
    void theFirstExampleIsRightUnderOpenInView() {
        expect("view readme", "ok 8");
        expect("view twice", "ok 16");
        expect("view again", "ok 16");
        expect("view stale", "ok 1");
    }

    private static void compile(Path classes) throws IOException {
        // On a busy machine, eight deposits take longer than the README's wait.
        String payments = Readme.block("class Payments").replace("\"5s\"", "\"2m\"");
        Path recipes = Files.writeString(classes.resolve("Recipes.java"), """
                package ledger;
                import everlock.*; import jakarta.persistence.EntityManager;
                import org.springframework.beans.factory.annotation.*; import org.springframework.stereotype.*;
                import org.springframework.transaction.annotation.*;
                %s %s""".formatted(payments,
                payments.replace("Payments", "StalePayments").replaceAll("entities.refresh.*", "")));
        try (Stream<Path> files = Files.list(Path.of("spring-boot/ledger"))) {
            List<Path> sources = files.filter(file -> hasSpring7 || !file.endsWith("Resilience.java")).toList();
            List<String> arguments = Servers.command("-cp", BootLibraries.ofLedger(), "-proc:none", "-parameters",
                    "-d", classes, recipes, sources).command();
            assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null,
                    arguments.toArray(String[]::new)));
        }
    }

    private static void expect(String scenario, String... results) {
        String start = "ledger " + scenario + ": ";
        assertLinesMatch(List.of(results), lines(start).stream().map(it -> it.substring(start.length())).toList(),
                () -> scenario + " in " + log);
    }

    private static List<String> lines(String text) {
        return log.lines().filter(line -> line.contains(text)).toList();
    }
}
