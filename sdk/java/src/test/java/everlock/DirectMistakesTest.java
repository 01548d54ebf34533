package everlock;

import static everlock.DirectKit.LIBRARY;
import static everlock.DirectKit.SECRET;
import static everlock.DirectKit.assertRefused;
import static everlock.DirectKit.boot;
import static everlock.DirectKit.builder;
import static everlock.DirectKit.client;
import static everlock.DirectKit.isFree;
import static everlock.DirectKit.url;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.DirectKit.Child;
import everlock.internal.direct.Settings;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Each mistake with a Redis URL gets an exception with its remedy, and without the password. */
class DirectMistakesTest {
    @TempDir
    private Path folder;

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            redis://:s3cret@HOST:port                | port
            redis://:s3cret/x@HOST                   | %2F
            redis://:s3cret@HOST?colour=red          | init
            redis://:s3cret@HOST?init=soon           | init
            redis+sentinel://:s3cret@HOST            | name
            redis+other://:s3cret@HOST               | redis://
            redsi://:s3cret@HOST                     | such as redis://
            :s3cret@HOST                             | such as redis://
            redis://:s3cret@HOST,http://HOST         | either those of Redis
            memory://s3cret                          | exactly memory://
            memory://,redis://:s3cret@HOST           | exactly memory://
            """)
    void aBadUrlIsRefusedAtOnce(String pattern, String remedy) throws Exception {
        try (var servers = new Servers(0)) {
            String url = pattern.replace("HOST", servers.new Server().host);
            assertRefused(IllegalArgumentException.class, remedy, () -> client(url));
            assertRefused(RuntimeException.class, remedy, () -> boot("urls=" + url));
        }
    }

    @Test
    void aSettingMustFitTheUrl() throws Exception {
        try (var servers = new Servers(0)) {
            var place = servers.new Server();
            String url = url(place);
            Path missing = folder.resolve("missing");
            Map.of(
                "identity is only for a Redis URL", Everlock.builder().urls(place.url()).identity("shop"),
                "nodeTimeout is only for a Redis URL", builder(place.url()),
                "clientCertificate is only for", Everlock.builder().urls(place.url()).clientCertificate(folder, folder),
                "credentials is only for", Everlock.builder().urls(place.url()).credentials(_ -> null),
                "use caFile", builder(url).sslContext(SSLContext.getDefault()),
                "set identity", builder(url).apiKey(SECRET),
                "remove one of the two", builder(url).passwordFile(missing).credentials(_ -> null),
                "caFile can't be read", builder(url).caFile(missing),
                "nodeTimeout\\b.* takes \\d", builder(url).nodeTimeout(Duration.ZERO)
            ).forEach((remedy, builder) -> assertRefused(IllegalArgumentException.class, remedy, builder::build));
            assertRefused(RuntimeException.class, "both of its files", () -> boot("urls=" + url, "cert-file=a"));
            assertRefused(RuntimeException.class, "only for a Redis URL", () -> boot("urls=" + place.url()));
            assertRefused(RuntimeException.class, "everlock.node-timeout is wrong.* such as",
                    () -> boot("urls=" + url, "node-timeout=soon"));
        }
    }

    @Test
    void aLoginThatFailsEndsEvenAWaitWithoutALimit() throws Exception {
        try (var servers = new Servers(0); var log = LoggedWarnings.about("")) {
            String url = url(servers.redis("--requirepass", "right"));
            Map.<Everlock.Builder, String>of(
                builder(url), "password",
                builder(url.replace("//", "//:" + SECRET + "@")), "refused the login",
                builder(url).credentials(_ -> new RedisCredentials(SECRET)), "refused the login",
                builder(url).credentials(_ -> null), "returned null",
                builder(url).credentials(_ -> new RedisCredentials("" + Integer.parseInt(SECRET))),
                "thrown java.lang.NumberFormatException"
            ).forEach((builder, problem) -> {
                try (Everlock client = builder.build()) {
                    assertRefused(EverlockException.class, problem, () -> client.mutex("job").acquire());
                }
            });
            assertFalse(log.lines.toString().contains(SECRET), log.lines.toString());
        }
    }

    @Test
    void emptyServersNeedInit() throws Exception {
        try (var servers = new Servers(0); Everlock client = client("redis://" + servers.redis().address())) {
            assertRefused(EverlockException.class, "\\?init=30s", () -> isFree(client, "job"));
        }
    }

    @Test
    void aLibraryThatIsMissingOrWrongCanBeReplaced() throws Exception {
        try (var servers = new Servers(0)) {
            new Child(servers, List.of("-D" + Settings.LIBRARY_PROPERTY + "="), WrongLibraries.class,
                    Files.writeString(folder.resolve("text"), "no library ".repeat(100))).ends();
        }
    }

    @Test
    void deniedNativeAccessNamesTheOption() throws Exception {
        try (var servers = new Servers(0)) {
            new Child(servers, List.of("--illegal-native-access=deny"), Denied.class).ends();
        }
    }

    static final class WrongLibraries {
        static void main(String[] arguments) throws Exception {
            assertFails(null, "add the dependency everlock:everlock-native:\\d");
            assertFails(Path.of(arguments[0] + "-missing"), "that is no file. It takes the file META-INF");
            assertFails(Path.of(arguments[0]), "can't load it. It takes the file META-INF");
            assertFails(Path.of(System.getProperty("java.home"), "lib", System.mapLibraryName("zip")),
                    "is not everlock's native library: set everlock.native-library");
            assertTrue(isFree(builder("memory://").nativeLibrary(LIBRARY).build(), "job"));
        }

        private static void assertFails(Path library, String remedy) {
            assertRefused(IllegalStateException.class, remedy, builder("memory://").nativeLibrary(library)::build);
        }
    }

    static final class Denied {
        static void main() {
            for (int i = 0; i < 2; i++) {
                assertRefused(IllegalStateException.class, "--enable-native-access=ALL-UNNAMED",
                        Everlock.builder().urls("memory://")::build);
            }
        }
    }
}
