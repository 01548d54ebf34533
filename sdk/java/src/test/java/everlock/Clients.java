package everlock;

import java.nio.file.Path;
import java.time.Duration;

/** The settings of the tests' clients. It needs no library and starts no thread, so each child JVM may use it. */
final class Clients {
    static final String PROGRAM = System.getenv().getOrDefault("EVERLOCK", "../../target/debug/everlock");
    /** No node is that slow, even on a busy machine. */
    static final int NODE_TIMEOUT_SECONDS = 10;

    private Clients() {
    }

    /** The native library lies beside the program. */
    static Path library() {
        return Path.of(PROGRAM).toAbsolutePath().resolveSibling(System.mapLibraryName("everlock_java"));
    }

    /** Takes the URL of a proxy, or those of the nodes with commas between them. */
    static Everlock.Builder builder(String url) {
        Everlock.Builder builder = Everlock.builder().urls(url);
        return url.startsWith("http") ? builder
                : builder.nativeLibrary(library()).nodeTimeout(Duration.ofSeconds(NODE_TIMEOUT_SECONDS));
    }
}
