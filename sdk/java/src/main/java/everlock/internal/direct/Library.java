package everlock.internal.direct;

import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_BOOLEAN;
import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.lang.invoke.MethodHandle;
import java.nio.file.Path;

/** The functions of {@code sdk/java/native/src/lib.rs}, which describes them. A negative result is a failure. */
final class Library {
    static final String VERSION = "0.11.0";
    private static final int MESSAGE_BYTES = 4_096;

    private static SymbolLookup symbols;

    private Library() {
    }

    /** It must succeed before any other method is called. Once it has, further calls do nothing. */
    static synchronized void load(Path file) {
        if (symbols == null) {
            SymbolLookup loaded = LibraryFile.load(file);
            if (loaded.find("everlock_open").isEmpty()) {
                throw new IllegalStateException(file + " is not everlock's native library: set "
                        + Settings.LIBRARY_PROPERTY + " to the file from the jar everlock-native, or remove it");
            }
            symbols = loaded;
        }
    }

    /** Returns the number of a new port, and throws {@link IllegalArgumentException} if the options are wrong. */
    static long open(String options) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment text = bytes(arena, VERSION + "\n" + options);
            MemorySegment message = arena.allocate(MESSAGE_BYTES);
            long port = (long) Handles.OPEN.invokeExact(text, (int) text.byteSize(), message, MESSAGE_BYTES);
            if (port <= 0) {
                String reason = text(message, -port);
                throw new IllegalArgumentException(reason.replaceFirst("^nodeTimeoutMs", "nodeTimeout in ms"));
            }
            return port;
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    static long order(long port, int number, int lock, String operation, String body) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment text = bytes(arena, operation + "\n" + body);
            return (long) Handles.ORDER.invokeExact(port, number, lock, text, (int) text.byteSize());
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    static long remainingMicros(long port, int lock) {
        try {
            return (long) Handles.REMAINING.invokeExact(port, lock);
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    /** The only method that blocks, so a virtual thread must not call it. */
    static long await(long port, int millis, boolean isHelper) {
        try {
            return (long) Handles.WAIT.invokeExact(port, millis, isHelper);
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    static long collect(long port, MemorySegment buffer) {
        try {
            return (long) Handles.COLLECT.invokeExact(port, buffer, (int) buffer.byteSize());
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    static long close(long port) {
        try {
            return (long) Handles.CLOSE.invokeExact(port);
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    static String text(MemorySegment buffer, long length) {
        return new String(buffer.asSlice(0, length).toArray(JAVA_BYTE), UTF_8);
    }

    /** A method handle declares checked exceptions, but a native function throws none. */
    static RuntimeException unchecked(Throwable thrown) {
        if (thrown instanceof Error error) {
            throw error;
        }
        return (RuntimeException) thrown;
    }

    private static MemorySegment bytes(Arena arena, String text) {
        return arena.allocateFrom(JAVA_BYTE, text.getBytes(UTF_8));
    }

    /** Only constant handles are fast. They have a class of their own, so that a failed load can be repeated. */
    private static final class Handles {
        static final MethodHandle OPEN = of("open", ADDRESS, JAVA_INT, ADDRESS, JAVA_INT);
        static final MethodHandle ORDER = of("order", JAVA_LONG, JAVA_INT, JAVA_INT, ADDRESS, JAVA_INT);
        static final MethodHandle REMAINING = of("remaining", JAVA_LONG, JAVA_INT);
        static final MethodHandle WAIT = of("wait", JAVA_LONG, JAVA_INT, JAVA_BOOLEAN);
        static final MethodHandle COLLECT = of("collect", JAVA_LONG, ADDRESS, JAVA_INT);
        static final MethodHandle CLOSE = of("close", JAVA_LONG);

        @SuppressWarnings("restricted")
        private static MethodHandle of(String name, MemoryLayout... parameters) {
            MemorySegment function = symbols.findOrThrow("everlock_" + name);
            return Linker.nativeLinker().downcallHandle(function, FunctionDescriptor.of(JAVA_LONG, parameters));
        }
    }
}
