package everlock;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.stream.Stream;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Each test has a JVM of its own, in which {@link Container} sees all threads and collects the garbage. */
class RedeploymentTest {
    @RegisterExtension
    static final SharedServers SHARED = new SharedServers(1);

    /** Each mode deploys one application at a time. */
    @InBothModes
    void theThreadsEndAndTheClassLoaderIsCollected(Mode mode) {
        assertAll(Stream.of("unused", "released", "releasedAfterClose", "lostAfterClose", "usedAgain", "interrupted",
                "repeatedRelease", "provider", "jobEndsAfterClose", "jobIsNeverUnlocked")
                .map(application -> () -> deploy(mode, application)));
    }

    @ParameterizedTest
    @ValueSource(strings = {"timedOut", "fake"})
    void aReplacedHttpClientAndTheDoubleLeaveNothingEither(String application) throws Exception {
        deploy(Mode.PROXY, application);
    }

    @InBothModes
    void aLibraryThatAnotherApplicationStillUsesKeepsNothingOfTheFirst(Mode mode) throws Exception {
        deploy(mode, "sharedLibrary");
    }

    private static void deploy(Mode mode, String application) throws Exception {
        Gateway gateway = SHARED.gateway(mode);
        var command = Servers.command(Servers.java(), mode.javaOptions(), "-XX:+UseSerialGC",
                "-Doperator=" + gateway.operator().url(), Container.class.getName(), gateway.url(), application);
        Process container = SHARED.servers(mode).spawn(command.redirectErrorStream(true));
        var output = Servers.inThread(() -> String.join("\n", container.inputReader().lines().toList()));
        assertEquals(0, container.waitFor(), application + ": " + output.get());
    }
}
