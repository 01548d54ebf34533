package everlock.internal.direct;

import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Locale;
import java.util.Optional;
import java.util.stream.Collectors;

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
            try {
                return loaded != null ? open(Path.of(loaded)) : unpack();
            } catch (IOException e) {
                throw new IllegalStateException("everlock's native library can't be unpacked: " + e + ". "
                        + USE_FILE, e);
            } catch (IllegalArgumentException e) {
                throw new IllegalStateException("the system refuses to load everlock's native library from "
                        + System.getProperty("java.io.tmpdir") + ". " + USE_FILE, e);
            }
        }
    }

    private static SymbolLookup unpack() throws IOException {
        byte[] content;
        try (InputStream resource = resource()) {
            content = resource.readAllBytes();
        }
        Optional<Path> inMemory = fileInMemory();
        if (inMemory.isPresent()) {
            try {
                return openCopy(inMemory.get(), content);
            } catch (IllegalArgumentException _) {
                // A security policy may forbid code in such a file. An empty one needs no memory.
                Files.write(inMemory.get(), new byte[0]);
            }
        }
        Path file = Files.createTempFile("everlock-", NAME);
        file.toFile().deleteOnExit();
        return openCopy(file, content);
    }

    private static SymbolLookup openCopy(Path file, byte[] content) throws IOException {
        SymbolLookup library = open(Files.write(file, content));
        System.setProperty(LOADED, file.toString());
        return library;
    }

    /** The method for a {@code Path} would follow the link in {@code /proc}, which leads to no file. */
    private static SymbolLookup open(Path file) {
        return SymbolLookup.libraryLookup(file.toString(), Arena.global());
    }

    /** A class loader closes the jar of such a stream at its own end, but a URL would keep it open. */
    private static InputStream resource() throws IOException {
        ClassLoader loader = LibraryFile.class.getClassLoader();
        InputStream found = loader.getResourceAsStream(FOLDER + target() + "/" + NAME);
        if (found != null) {
            return found;
        }
        try (InputStream list = loader.getResourceAsStream(FOLDER + "targets")) {
            if (list == null) {
                throw new IllegalStateException("a Redis URL needs the native library: add the dependency "
                        + "everlock:everlock-native:" + Library.VERSION + ", or give the URL of a proxy");
            }
            String targets = new String(list.readAllBytes(), UTF_8).lines().collect(Collectors.joining(", "));
            throw new IllegalStateException("the jar everlock-native has no library for " + target() + ", only for "
                    + targets + ": use the jar of a release, build one on this system with sdk/java/scripts/install, "
                    + "or give the URL of a proxy");
        }
    }

    /** The name of this system in Rust. */
    private static String target() {
        String cpu = System.getProperty("os.arch").replace("amd64", "x86_64").replace("ppc", "powerpc")
                .replace("riscv64", "riscv64gc");
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT);
        return cpu + switch (system.split(" ")[0]) {
            case "linux" -> ofC("gnu_get_libc_version").isPresent() ? "-unknown-linux-gnu" : "-unknown-linux-musl";
            case "mac" -> "-apple-darwin";
            case "windows" -> "-pc-windows-gnu";
            default -> "-unknown-" + system;
        };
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
