package everlock;

import static everlock.Servers.eventually;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.LongSummaryStatistics;
import java.util.TreeMap;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/**
 * Runs the auto-configuration, {@link Locked} and Spring Integration's election in Spring Boot.
 * scripts/check-frameworks starts it, and sets the properties.
 */
@Execution(ExecutionMode.SAME_THREAD)
class SpringLocksCheck {
    /** Spring Boot without any library that everlock can use. */
    private static final String[] EXTRAS = {"spring-integration", "spring-tx", "spring-jdbc", "spring-boot-jdbc",
        "spring-boot-transaction", "spring-boot-persistence", "spring-boot-sql", "reactor", "reactive", "shedlock"};

    @TempDir
    static Path classes;

    @TempDir
    Path folder;

    @BeforeAll
    static void compile() throws Exception {
        // On a busy machine, 50 transfers take longer than the README's wait.
        String transfers = Readme.block("class Transfers").replace("\"5s\"", "\"2m\"");
        Path recipes = Files.writeString(classes.resolve("Recipes.java"), """
                package bank;
                import everlock.*; import org.springframework.integration.support.leader.*;
                import org.springframework.beans.factory.annotation.*; import org.springframework.context.annotation.*;
                import org.springframework.jdbc.core.*; import org.springframework.stereotype.*;
                import org.springframework.transaction.annotation.*;
                %s %s %s""".formatted(Readme.block("class Election"), transfers,
                transfers.replace("Transfers", "UnlockedTransfers").replaceAll("@Locked.*", "")));
        Path addition = Files.writeString(classes.resolve("Safe.java"), """
                package kiosk;
                import everlock.*; import org.springframework.context.annotation.*;
                @org.springframework.stereotype.Service @Profile("safe") class Safe {
                    @org.springframework.beans.factory.annotation.Autowired(required = false) Everlock locks;
                    @Locked(key = "'safe'") @org.springframework.context.event.EventListener
                    public void open(org.springframework.boot.context.event.ApplicationReadyEvent event) {
                        System.out.println("kiosk safe " + locks.getLock("safe").isHeldByCurrentThread());
                    }
                }""");
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-cp", BootLibraries.without(),
                "-proc:none", "-parameters", "-d", classes.toString(), recipes.toString(),
                addition.toString(), "spring-boot/Bank.java", "spring-boot/Kiosk.java"));
    }

    @Test
    void twoInstancesLoseNoTransferUnlessTheLockIsMissing() throws Exception {
        try (var servers = new Servers(1)) {
            List<Instance> banks = startBanks(servers);
            Instance first = banks.get(0);
            first.ask("update CREATE TABLE customers (id BIGINT PRIMARY KEY, checking BIGINT, savings BIGINT)");
            for (String way : List.of("locked", "nested", "unlocked")) {
                first.ask("update MERGE INTO customers VALUES (1, 50, 0)");
                var other = Servers.inThread(() -> banks.get(1).ask(way));
                assertEquals(List.of("done", "done"), List.of(first.ask(way), other.get()));
                String balances = first.ask("query SELECT checking || ' and ' || savings FROM customers");
                System.out.println("50 transfers, " + way + ": " + balances);
                assertEquals(!way.equals("unlocked"), balances.equals("0 and 50"), way + ": " + balances);
            }
        }
    }

    @Test
    void theLeaderHandsOverAfterARevocationAndAfterAKill() throws Exception {
        try (var servers = new Servers(3)) {
            List<Instance> banks = startBanks(servers);
            var operator = servers.proxy();
            Instance first = awaitLeader(banks, 0);
            Instance second = first;
            // The former leader is a candidate again, and may win.
            for (int round = 0; second == first; round++) {
                assertTrue(round < 20, "the standby never leads");
                long token = first.terms().lastKey();
                operator.ask("revoke", "staging:shop:leader");
                eventually("the leader is told", () -> first.log().contains("revoked " + token));
                second = awaitLeader(banks, token);
            }
            second.process.destroyForcibly().waitFor();
            assertEquals(first, awaitLeader(banks, second.terms().lastKey()));

            var terms = new TreeMap<>(first.terms());
            terms.putAll(second.terms());
            assertTrue(terms.size() >= 3, terms.toString());
            for (long token : terms.headMap(terms.lastKey()).keySet()) {
                assertTrue(terms.get(token).getMax() < terms.higherEntry(token).getValue().getMin(), terms.toString());
            }
        }
    }

    @Test
    void anApplicationWithoutUrlsGetsNoBean() throws Exception {
        try (var servers = new Servers(1)) {
            var kiosk = startKiosk(servers, "--everlock.prefix=ignored", "--everlock.lease=5s");
            assertEquals(0, kiosk.process.waitFor(), kiosk.log());
            assertEquals(List.of("clients 0", "class Till", "locked true"), kiosk.lines("kiosk "));
        }
    }

    @Test
    void anUnknownPropertyStopsAnApplicationThatUsesNoBeanUntilItIsRenamed() throws Exception {
        try (var servers = new Servers(1)) {
            String urls = "--everlock.urls=" + servers.proxy().url();
            var kiosk = startKiosk(servers, urls, "--everlock.timeout=5s");
            assertNotEquals(0, kiosk.process.waitFor());
            assertTrue(kiosk.log().contains("everlock.timeout"), kiosk.log());

            kiosk = startKiosk(servers, urls, "--kiosk.timeout=5s");
            assertEquals(0, kiosk.process.waitFor(), kiosk.log());
            assertEquals(List.of("clients 1", "class Till", "locked true"), kiosk.lines("kiosk "));
        }
    }

    @Test
    void aLockedMethodNeedsNoTransactionsButAClient() throws Exception {
        try (var servers = new Servers(1)) {
            String safe = "--spring.profiles.active=safe";
            String urls = "--everlock.urls=" + servers.proxy().url();
            var kiosk = startKiosk(servers, safe, urls);
            assertEquals(0, kiosk.process.waitFor(), kiosk.log());
            assertEquals("safe true", kiosk.lines("kiosk ").get(0));

            kiosk = startKiosk(servers, safe, urls, "--spring.boot.enableautoconfiguration=false");
            assertNotEquals(0, kiosk.process.waitFor());
            assertTrue(kiosk.log().contains("kiosk.Safe.open can't take its lock: there is no Everlock"), kiosk.log());
        }
    }

    @Test
    void aWrongPropertyStopsEvenALazyApplicationAndStaysSecret() throws Exception {
        try (var servers = new Servers(1)) {
            var kiosk = startKiosk(servers, "--everlock.urls=http://127.0.0.1:1", "--everlock.api-key=s3cret key",
                    "--spring.main.lazy-initialization=true", "--spring.profiles.active=safe");
            assertNotEquals(0, kiosk.process.waitFor());
            assertTrue(kiosk.log().contains("the property everlock.api-key is wrong"), kiosk.log());
            assertFalse(kiosk.log().contains("s3cret"), kiosk.log());
        }
    }

    private static Instance awaitLeader(List<Instance> banks, long lastToken) throws Exception {
        eventually("one leads", () -> banks.get(0).leadsAfter(lastToken) || banks.get(1).leadsAfter(lastToken));
        return banks.get(banks.get(0).leadsAfter(lastToken) ? 0 : 1);
    }

    /** Each has a proxy of its own, and they share a database server. */
    private List<Instance> startBanks(Servers servers) throws Exception {
        var database = servers.database(BootLibraries.without());
        var banks = List.of(startBank(servers, database), startBank(servers, database));
        for (Instance bank : banks) {
            assertEquals("ready", bank.answer(0));
        }
        return banks;
    }

    private Instance startBank(Servers servers, Servers.Server database) throws Exception {
        Path settings = Files.writeString(Files.createTempFile(folder, "bank", ".properties"),
                Readme.block("everlock.urls=").replaceFirst("redis://\\S+", servers.proxy().url()));
        return new Instance(servers, BootLibraries.without(), "bank.Bank", "--spring.config.location=" + settings,
                "--spring.datasource.url=jdbc:h2:tcp://" + database.address()
                        + "/mem:bank;DB_CLOSE_DELAY=-1;LOCK_TIMEOUT=60000",
                "--spring.datasource.hikari.connection-timeout=120000");
    }

    private Instance startKiosk(Servers servers, String... options) throws Exception {
        return new Instance(servers, BootLibraries.without(EXTRAS), "-Durl=" + servers.proxy().url(), "kiosk.Kiosk",
                List.of(options));
    }

    /** One process of an application. */
    private final class Instance {
        private final Path log = Files.createTempFile(folder, "log", "");
        private final Process process;

        Instance(Servers servers, String libraries, Object... words) throws IOException {
            var command = Servers.command(Servers.JAVA, "-XX:TieredStopAtLevel=1", "-cp",
                    classes + ":" + libraries, Servers.command(words).command());
            process = servers.spawn(command.redirectErrorStream(true).redirectOutput(log.toFile()));
        }

        String ask(String command) throws Exception {
            int answers = lines("bank ").size();
            process.getOutputStream().write((command + "\n").getBytes(UTF_8));
            process.getOutputStream().flush();
            return answer(answers);
        }

        String answer(int number) throws Exception {
            while (lines("bank ").size() <= number) {
                assertTrue(process.isAlive() && !log().contains("Exception in thread \"main\""), log());
                Thread.sleep(50);
            }
            return lines("bank ").get(number);
        }

        boolean leadsAfter(long token) throws IOException {
            return terms().higherKey(token) != null;
        }

        /** For each token, the times at which the leader's lock was valid. */
        TreeMap<Long, LongSummaryStatistics> terms() throws IOException {
            var terms = new TreeMap<Long, LongSummaryStatistics>();
            for (String line : lines("leads ")) {
                String[] numbers = line.split(" ");
                terms.computeIfAbsent(Long.parseLong(numbers[0]), token -> new LongSummaryStatistics())
                        .accept(Long.parseLong(numbers[1]));
            }
            return terms;
        }

        /** The rest of each complete line with this beginning. */
        List<String> lines(String beginning) throws IOException {
            String text = log();
            return text.substring(0, text.lastIndexOf('\n') + 1).lines().filter(line -> line.startsWith(beginning))
                    .map(line -> line.substring(beginning.length())).toList();
        }

        String log() throws IOException {
            return new String(Files.readAllBytes(log), UTF_8);
        }
    }
}
