package everlock;

import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * Runs the README's recipes for an application with its own client in Spring Boot. scripts/check-frameworks starts it,
 * and sets the properties.
 */
@Execution(ExecutionMode.SAME_THREAD)
class SpringBootCheck {
    private static final String WARNING = "the job still runs at shutdown";

    @TempDir
    static Path classes;
    private static String classPath;

    @TempDir
    Path folder;

    @BeforeAll
    static void compile() throws Exception {
        String source = """
                package shop;
                import everlock.*; import net.javacrumbs.shedlock.core.*;
                import net.javacrumbs.shedlock.spring.annotation.*;
                import org.springframework.beans.factory.annotation.*; import org.springframework.context.annotation.*;
                import org.springframework.jdbc.core.*; import org.springframework.scheduling.annotation.*;
                import org.springframework.stereotype.*; import org.springframework.transaction.annotation.*;
                @Configuration class Beans { %s }
                @Service @Profile("job") class Jobs { @Autowired Runnable report; %s }
                %s""".formatted(
                Readme.block("LockProvider lockProvider")
                        .replace("\"redis://127.0.0.1:6379?init=30s\"", "System.getProperty(\"url\")"),
                Readme.block("@Scheduled").replace("0 0 3 ", "* * * "),
                Readme.block("class Deposits"));
        classPath = classes + ":" + BootLibraries.without("spring-integration");
        Path recipes = Files.writeString(classes.resolve("Recipes.java"), source);
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-cp", classPath, "-proc:none",
                "-d", classes.toString(), recipes.toString(), "spring-boot/Shop.java"));
    }

    @Test
    void aLockAroundTheTransactionKeepsAllIncrements() throws Exception {
        try (var servers = new Servers(1)) {
            assertEquals(0, start(servers, servers.proxy(), "deposits", "").waitFor(), log());
            List<String> results = log().lines().filter(line -> line.startsWith("lock ")).toList();
            System.out.println(results);
            assertLinesMatch(List.of("lock inside: 1?\\d?\\d", "lock around: 200", "lock nested: refused"), results);
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void withTheSettingsAJobFinishesAfterSigterm(boolean virtual) throws Exception {
        LockStatus lock = terminateJob(Readme.block("await-termination") + "spring.threads.virtual.enabled=" + virtual);
        assertEquals(virtual, log().contains("VirtualThread"), log());
        assertTrue(log().contains("the job ends") && !log().contains(WARNING), log());
        assertTrue(lock.isFinished() && lock.remaining().orElseThrow().toMinutes() <= 60, lock.toString());
    }

    @Test
    void withoutTheSettingsTheLockIsLogged() throws Exception {
        LockStatus lock = terminateJob("spring.threads.virtual.enabled=true");
        assertTrue(!lock.isFinished() && lock.remaining().orElseThrow().toMinutes() > 60, lock.toString());
        assertTrue(log().lines().anyMatch(line -> line.contains("nightly-report") && line.contains(WARNING)), log());
    }

    private LockStatus terminateJob(String settings) throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            Process shop = start(servers, proxy, "job", settings);
            eventually("the job begins", () -> !shop.isAlive() || log().contains("the job begins"));
            shop.destroy();
            assertEquals(143, shop.waitFor(), log());
            return proxy.client().status("nightly-report");
        }
    }

    private Process start(Servers servers, Servers.Server proxy, String profile, String settings) throws IOException {
        Files.writeString(folder.resolve("application.properties"), settings);
        var command = Servers.command(Servers.JAVA, "-XX:TieredStopAtLevel=1", "-cp",
                folder + ":" + classPath, "-Durl=" + proxy.url(), "shop.Shop", "--spring.profiles.active=" + profile);
        return servers.spawn(command.redirectErrorStream(true).redirectOutput(folder.resolve("log").toFile()));
    }

    private String log() throws IOException {
        return Files.readString(folder.resolve("log"));
    }
}
