package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import com.google.gson.annotations.SerializedName;
import everlock.internal.spring.BootProperties;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.SimpleCommandLinePropertySource;
import org.springframework.core.env.StandardEnvironment;

class PrefixTest {
    /** No test sends a request there. */
    private static final String UNUSED = "http://127.0.0.1:1";

    @InBothModes
    void onlyTheSettingGoesBeforeNames(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var gateway = servers.gateway(mode);
            Everlock plain = gateway.client();
            Everlock staging = gateway.builder().prefix("staging").build();
            try (Held held = staging.mutex("a", "b").acquire()) {
                assertEquals(Set.of("a", "b"), held.tokens().keySet());
                assertTrue(staging.status("a").isLocked() && plain.status("staging:b").isLocked());
            }
            assertThrows(IllegalArgumentException.class, () -> staging.mutex("n".repeat(505)));
            var job = new LockConfiguration(Instant.now(), "job", Duration.ofHours(1), Duration.ofHours(1));
            new EverlockLockProvider(staging).lock(job).orElseThrow().unlock();
            new EverlockLockProvider(plain).lock(job).orElseThrow().unlock();
        }
    }

    @Test
    void eachAcceptedPrefixOfTheTableGoesBeforeNames() throws Exception {
        for (Row row : table().accepted()) {
            Everlock client = Everlock.builder().urls(UNUSED).prefix(row.prefix()).build();
            assertEquals(row.beforeNames() + "a", client.mutex("a").key());
        }
    }

    @Test
    void eachRefusedPrefixOfTheTableCanKeepItsLocks() throws Exception {
        for (Row row : table().refused()) {
            String message = refusal(row.prefix());
            Matcher advice = Pattern.compile("the prefix (\".*\") " + row.cause() + "\\. To keep .*, set an empty "
                    + "prefix and write (\".*\") at the start of each name\\. To correct it instead, first stop .*")
                    .matcher(message);
            assertTrue(advice.matches() && message.matches("[ -~]*"), message);
            assertEquals(row.prefix(), new Gson().fromJson(advice.group(1), String.class));
            String name = new Gson().fromJson(advice.group(2), String.class) + "a";
            assertEquals(row.prefix() + ":a", Everlock.builder().urls(UNUSED).prefix("").build().mutex(name).key());
        }
    }

    @Test
    void aPrefixThatOnlySomeClientsFindBlankIsRefused() {
        assertTrue(refusal("\u00a0").contains("write \"\\u00a0:\" at the start of each name"));
        assertTrue(refusal("\u001c").contains("To keep the locks that it has had so far, set an empty prefix. "));
    }

    @Test
    void theVariableStopsAClientThatDoesNotFollowIt() throws Exception {
        String refusal = "EVERLOCK_PREFIX is set.* To keep its locks, %s\\. To share theirs, first stop .* then %s";
        assertLinesMatch(List.of(
                refusal.formatted("give its builder prefix\\(\"\"\\)", "give its builder prefix\\(\"other\"\\)"),
                "a", "other:a", "fake a", "boot other:a", "boot a",
                ".*everlock.prefix is wrong: " + refusal.formatted("set everlock.prefix to \"\".*", ".*\"other\".*"),
                "boot a"), keysWith("other"));
        assertEquals("a", keysWith(" \r").get(0));
    }

    /** Prints the key of the name "a" for each way to make a client, or the error. */
    public static void main(String[] none) {
        for (String prefix : new String[] {null, "", "other"}) {
            print(() -> Everlock.builder().urls(UNUSED).prefix(prefix).build().mutex("a").key());
        }
        print(() -> "fake " + new FakeEverlock().client().mutex("a").key());
        for (boolean readsVariables : List.of(true, false)) {
            for (String argument : List.of("--debug", "--everlock.prefix=")) {
                var environment = new StandardEnvironment();
                environment.getPropertySources()
                        .addFirst(new SimpleCommandLinePropertySource("--everlock.urls=" + UNUSED, argument));
                if (!readsVariables) {
                    environment.getPropertySources().remove("systemEnvironment");
                }
                ConfigurationPropertySources.attach(environment);
                print(() -> "boot " + new BootProperties(environment).client(() -> null).mutex("a").key());
            }
        }
    }

    private static void print(Supplier<String> key) {
        try {
            System.out.println(key.get());
        } catch (IllegalArgumentException e) {
            System.out.println(e.getMessage());
        }
    }

    private static List<String> keysWith(String variable) throws IOException {
        var command = Servers.command(Servers.java(), PrefixTest.class.getName());
        command.environment().put("EVERLOCK_PREFIX", variable);
        return command.start().inputReader().lines().toList();
    }

    private static String refusal(String prefix) {
        return assertThrows(IllegalArgumentException.class, () -> Everlock.builder().prefix(prefix)).getMessage();
    }

    static Table table() throws IOException {
        return new Gson().fromJson(Files.readString(Path.of("../../testing/scenarios/prefixes.json")), Table.class);
    }

    record Table(List<Row> accepted, List<Row> refused) {
    }

    record Row(String prefix, @SerializedName("before_names") String beforeNames, String cause) {
    }
}
