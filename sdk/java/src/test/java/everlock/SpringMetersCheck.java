package everlock;

import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import everlock.internal.Json;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;

/** Runs the meters and a hook bean in Spring Boot. scripts/check-frameworks starts it, and sets the properties. */
@Execution(ExecutionMode.SAME_THREAD)
class SpringMetersCheck {
    /** Each with the thread's count of the lock. */
    private static final List<String> EVENTS =
            List.of("acquired 1", "released 0", "acquired 1", "refused 1", "released 0");

    @TempDir
    static Path classes;

    @TempDir
    Path folder;

    @BeforeAll
    static void compile() throws Exception {
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-cp", BootLibraries.ofDepot(),
                "-proc:none", "-d", classes.toString(), "spring-boot/Depot.java"));
    }

    static List<Arguments> options() {
        return Mode.with("--spring.main.lazy-initialization=true", "--spring.profiles.active=own-client");
    }

    @ParameterizedTest
    @MethodSource("options")
    void theActuatorShowsTheTimers(Mode mode, String option) throws Exception {
        try (var servers = new Servers(1)) {
            start(mode, servers, BootLibraries.ofDepot(), option, "--server.address=127.0.0.1", "--server.port=0",
                    "--management.endpoints.web.exposure.include=metrics");
            assertEquals(EVENTS, lines("depot event "));
            assertEquals(Map.of("outcome", Set.of("acquired", "refused"), "reason", Set.of("none", "contended")),
                    tags(metric("everlock.wait")));
            assertEquals(Map.of("outcome", Set.of("released"), "reason", Set.of("none")),
                    tags(metric("everlock.hold")));
            assertEquals(2, measure("everlock.wait?tag=outcome:acquired", "COUNT"));
            assertEquals(1, measure("everlock.wait?tag=outcome:refused&tag=reason:contended", "COUNT"));
            assertEquals(2, measure("everlock.hold", "COUNT"));
            // The refused wait is a part of the second hold.
            double refused = measure("everlock.wait?tag=outcome:refused", "TOTAL_TIME");
            assertTrue(0 < refused && refused < measure("everlock.hold", "TOTAL_TIME"), refused + " s");
            assertFalse(log().contains("not eligible for getting processed"), log());
        }
    }

    @InBothModes
    void anApplicationWithoutMicrometerStartsAndHasItsHook(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            Process depot = start(mode, servers, BootLibraries.without("micrometer", "spring-integration"));
            assertEquals(0, depot.waitFor(), log());
            assertEquals(EVENTS, lines("depot event "));
        }
    }

    private Process start(Mode mode, Servers servers, String libraries, String... options) throws Exception {
        var command = Servers.command(Servers.JAVA, "-XX:TieredStopAtLevel=1", mode.javaOptions(), "-cp",
                classes + ":" + libraries, "depot.Depot", servers.gateway(mode).arguments(), List.of(options));
        Process depot = servers.spawn(command.redirectErrorStream(true).redirectOutput(folder.resolve("log").toFile()));
        eventually("it has taken its locks", () -> !depot.isAlive() || log().contains("depot port "));
        assertTrue(log().contains("depot port "), log());
        return depot;
    }

    private JsonObject metric(String query) throws Exception {
        var url = URI.create("http://127.0.0.1:" + lines("depot port ").get(0) + "/actuator/metrics/" + query);
        var response = Servers.HTTP.send(HttpRequest.newBuilder(url).build(), HttpResponse.BodyHandlers.ofString());
        assertEquals(200, response.statusCode(), query);
        return Json.parse(response.body());
    }

    private double measure(String query, String statistic) throws Exception {
        return Json.elements(metric(query), "measurements").map(JsonElement::getAsJsonObject)
                .filter(it -> Json.text(it, "statistic").equals(statistic)).findAny().orElseThrow()
                .get("value").getAsDouble();
    }

    private static Map<String, Set<String>> tags(JsonObject metric) {
        return Json.elements(metric, "availableTags").map(JsonElement::getAsJsonObject).collect(Collectors.toMap(
                tag -> Json.text(tag, "tag"),
                tag -> Json.elements(tag, "values").map(JsonElement::getAsString).collect(Collectors.toSet())));
    }

    private List<String> lines(String beginning) throws IOException {
        return log().lines().filter(line -> line.startsWith(beginning)).map(line -> line.substring(beginning.length()))
                .toList();
    }

    private String log() throws IOException {
        return Files.readString(folder.resolve("log"));
    }
}
