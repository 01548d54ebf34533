package everlock.internal.direct;

import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_INT;

import java.io.IOException;
import java.io.InputStream;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Locale;
import java.util.Optional;

/** Finds the native library, and loads it once for each process, however many class loaders ask for it. */
@SuppressWarnings("restricted")
final class LibraryFile {
    private static final String FOLDER = "META-INF/everlock-native/";
    private static final String NAME = System.mapLibraryName("everlock_java");
    /** The system property with the path from which this process has loaded the jar's library. */
    private static final String LOADED = "everlock-native." + Library.VERSION + "." + ProcessHandle.current().pid();
    private static final int MFD_CLOEXEC = 1;
    private static final String USE_FILE = "Unpack " + NAME + " from the jar everlock-native into a folder from which "
            + "programs may run, and set the property " + Settings.LIBRARY_PROPERTY + " to its path";

    private LibraryFile() {
    }

    /** Loads this file, or for null the one in the jar. */
    static SymbolLookup load(Path file) {
        try {
            return file != null ? loadOwn(file) : loadFromJar();
        } catch (IllegalCallerException e) {
            Module own = LibraryFile.class.getModule();
            throw new IllegalStateException("a Redis URL needs native access, which this JVM denies: start it with "
                    + "--enable-native-access=" + (own.isNamed() ? own.getName() : "ALL-UNNAMED"), e);
        }
    }

    private static SymbolLookup loadOwn(Path file) {
        try {
            return open(file.toAbsolutePath());
        } catch (IllegalArgumentException e) {
            String cause = Files.isRegularFile(file) ? "this system can't load it" : "that is no file";
            throw new IllegalStateException(Settings.LIBRARY_PROPERTY + " names " + file + ", but " + cause + ". It "
                    + "takes the file " + FOLDER + target() + "/" + NAME + " of the jar everlock-native, in a folder "
                    + "from which programs may run", e);
        }
    }

    private static SymbolLookup loadFromJar() {
        // All class loaders share this monitor and the property.
        synchronized (System.class) {
            String loaded = System.getProperty(LOADED);
            Path copy = loaded != null ? Path.of(loaded) : copy(resource());
            try {
                SymbolLookup library = open(copy);
                System.setProperty(LOADED, copy.toString());
                return library;
            } catch (IllegalArgumentException e) {
                throw new IllegalStateException("the system refuses to load everlock's native library from " + copy
                        + ". " + USE_FILE, e);
            }
        }
    }

    /** The method for a {@code Path} would follow the link in {@code /proc}, which leads to no file. */
    private static SymbolLookup open(Path file) {
        return SymbolLookup.libraryLookup(file.toString(), Arena.global());
    }

    private static URL resource() {
        ClassLoader loader = LibraryFile.class.getClassLoader();
        URL found = loader.getResource(FOLDER + target() + "/" + NAME);
        if (found != null) {
            return found;
        }
        throw new IllegalStateException(loader.getResource(FOLDER + "targets") == null
                ? "a Redis URL needs the native library: add the dependency everlock:everlock-native:" + Library.VERSION
                        + ", or give the URL of a proxy"
                : "the jar everlock-native has no library for " + target() + ": build that jar on this system with "
                        + "sdk/java/scripts/install, or give the URL of a proxy");
    }

    /** The name of this system in Rust. */
    private static String target() {
        String cpu = System.getProperty("os.arch").replace("amd64", "x86_64");
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT);
        return cpu + switch (system.split(" ")[0]) {
            case "linux" -> ofC("gnu_get_libc_version").isPresent() ? "-unknown-linux-gnu" : "-unknown-linux-musl";
            case "mac" -> "-apple-darwin";
            case "windows" -> "-pc-windows-gnu";
            default -> "-" + system;
        };
    }

    private static Path copy(URL resource) {
        try (InputStream content = resource.openStream()) {
            Path file = fileInMemory().orElse(null);
            if (file == null) {
                file = Files.createTempFile("everlock-", NAME);
                file.toFile().deleteOnExit();
            }
            return Files.write(file, content.readAllBytes());
        } catch (IOException e) {
            throw new IllegalStateException("everlock's native library can't be unpacked: " + e + ". " + USE_FILE, e);
        }
    }

    /** On Linux, such a file needs no folder that is writable, and from which programs may run. It stays open. */
    private static Optional<Path> fileInMemory() {
        return ofC("memfd_create").map(function -> {
            var create = Linker.nativeLinker()
                    .downcallHandle(function, FunctionDescriptor.of(JAVA_INT, ADDRESS, JAVA_INT));
            try (Arena arena = Arena.ofConfined()) {
                return Path.of("/proc/self/fd/" + (int) create.invokeExact(arena.allocateFrom(NAME), MFD_CLOEXEC));
            } catch (Throwable e) {
                throw Library.unchecked(e);
            }
        }).filter(Files::isWritable);
    }

    private static Optional<MemorySegment> ofC(String function) {
        return Linker.nativeLinker().defaultLookup().find(function);
    }
}
