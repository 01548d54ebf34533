package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Each test has a JVM of its own, in which {@link Container} sees all threads and collects the garbage. */
@Execution(ExecutionMode.SAME_THREAD)
class RedeploymentTest {
    private static Servers servers;
    private static String url;

    @BeforeAll
    static void startServers() throws Exception {
        servers = new Servers(1);
        url = servers.proxy().url();
    }

    @AfterAll
    static void stopServers() {
        servers.close();
    }

    @ParameterizedTest
    @ValueSource(strings = {"unused", "released", "releasedAfterClose", "lostAfterClose", "usedAgain", "interrupted",
        "timedOut", "repeatedRelease", "provider", "jobEndsAfterClose", "jobIsNeverUnlocked", "fake"})
    void theThreadsEndAndTheClassLoaderIsCollected(String application) throws Exception {
        deploy(application);
    }

    @Test
    void aLibraryThatAnotherApplicationStillUsesKeepsNothingOfTheFirst() throws Exception {
        deploy("sharedLibrary");
    }

    private static void deploy(String application) throws Exception {
        var command = Servers.command(Servers.java(), "-XX:+UseSerialGC", Container.class.getName(), url, application);
        Process container = servers.spawn(command.redirectErrorStream(true));
        var output = Servers.inThread(() -> String.join("\n", container.inputReader().lines().toList()));
        assertEquals(0, container.waitFor(), application + ": " + output.get());
    }
}
