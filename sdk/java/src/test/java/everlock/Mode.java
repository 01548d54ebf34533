package everlock;

import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.params.provider.Arguments;

/** How a client reaches the nodes. */
enum Mode {
    PROXY, DIRECT;

    /** Each of the values with each mode, as the arguments of a test. */
    static List<Arguments> with(Object... values) {
        return Stream.of(values).flatMap(value -> Stream.of(values()).map(mode -> Arguments.of(mode, value))).toList();
    }

    /** The options for the JVM of a client. With a proxy, it gets neither the library nor native access. */
    List<String> javaOptions() {
        return this == PROXY ? List.of()
                : List.of("--enable-native-access=ALL-UNNAMED", "-Deverlock.native-library=" + Clients.library());
    }
}
