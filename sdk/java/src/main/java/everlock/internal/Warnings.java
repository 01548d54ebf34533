package everlock.internal;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Writes to the logger {@code everlock}, and during the shutdown of the JVM also to standard error. */
public final class Warnings {
    private static volatile CompletableFuture<?> lastLogged = CompletableFuture.completedFuture(null);

    private Warnings() {
    }

    /** Names the lock of these fields, and its note. The rest of the uuid is a secret. */
    public static void log(JsonObject fields, String message) {
        String note = Json.note(fields).isEmpty() ? "" : " of " + Quotes.around(Json.note(fields));
        log(Quotes.key(fields) + note + ": " + message);
    }

    public static void log(String message) {
        String line = Quotes.escape(message);
        System.getLogger("everlock").log(System.Logger.Level.WARNING, line);
        // A shutdown hook of java.util.logging removes all handlers, including Spring Boot's bridge to its own log.
        if (isShuttingDown()) {
            System.err.println("WARNING everlock: " + line);
        }
    }

    /** Logs on another thread, but in the order of the calls, since a warning may take back an earlier one. */
    public static synchronized void logLater(String message) {
        lastLogged = lastLogged.exceptionally(_ -> null)
                .thenRunAsync(() -> log(message), action -> Threads.forAction(action).start());
    }

    /** Waits up to a second for the warnings of {@link #logLater}, which an exit would otherwise cut off. */
    public static void flush() {
        try {
            lastLogged.get(1, TimeUnit.SECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException _) {
            // A logger that fails or blocks must not hold up its caller.
        }
    }

    private static boolean isShuttingDown() {
        try {
            // This thread has started, so it is no hook that could still run.
            Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
            return false;
        } catch (IllegalStateException e) {
            return true;
        }
    }
}
