package everlock;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The class path of a Spring Boot application, with everlock's built jar. scripts/check-frameworks names both. */
final class BootLibraries {
    private BootLibraries() {
    }

    /** Also has JPA, Spring MVC and spring-retry. */
    static String ofLedger() throws IOException {
        return ofProfile("ledger");
    }

    /** Also has the actuator and Spring MVC. */
    static String ofDepot() throws IOException {
        return ofProfile("depot");
    }

    /** Leaves out the jars whose names begin in one of these ways. */
    static String without(String... prefixes) throws IOException {
        String[] jars = Files.readString(Path.of(System.getProperty("boot.classpath"))).strip().split(":");
        return System.getProperty("boot.jar") + ":" + Stream.of(jars)
                .filter(jar -> Stream.of(prefixes).noneMatch(Path.of(jar).getFileName().toString()::startsWith))
                .collect(Collectors.joining(":"));
    }

    private static String ofProfile(String name) throws IOException {
        return System.getProperty("boot.jar") + ":"
                + Files.readString(Path.of(System.getProperty("boot.classpath") + "-" + name)).strip();
    }
}
