package everlock;

import java.net.http.HttpClient;

/**
 * One HTTP client of the JDK, with its connections and its thread. {@link Connections} guards the count of requests.
 *
 * <p>That thread keeps the application's class loader. By itself, it ends only after the HTTP client is collected, and
 * in Java 17 an interrupted request can prevent even that. So {@link #end} stops it.
 */
final class Pool {
    private final HttpClient http;
    /** Null from Java 21 on, which has a method to stop it, or if it was not found. */
    private final Thread selector;
    private int requests;

    Pool(HttpClient.Builder settings) {
        http = settings.build();
        selector = http instanceof AutoCloseable ? null : selectorOf(http);
        Threads.addPools(1);
    }

    HttpClient http() {
        return http;
    }

    void addRequests(int count) {
        requests += count;
    }

    boolean isIdle() {
        return requests == 0;
    }

    /** Closes the connections and ends the thread, without waiting for that. */
    void end() {
        try {
            if (selector != null) {
                selector.interrupt();
            } else if (http instanceof AutoCloseable) {
                HttpClient.class.getMethod("shutdownNow").invoke(http);
            }
        } catch (ReflectiveOperationException | SecurityException e) {
            System.getLogger("everlock").log(System.Logger.Level.DEBUG, "the HTTP client ends when it is collected", e);
        }
        Threads.addPools(-1);
    }

    /** The text of an HTTP client ends with its number in brackets, and its thread has that number in its name. */
    private static Thread selectorOf(HttpClient http) {
        String name = http.toString().replaceFirst(".*\\((\\d+)\\)$", "HttpClient-$1-SelectorManager");
        // Other threads may start meanwhile.
        var threads = new Thread[2 * Thread.activeCount() + 16];
        for (int i = Thread.enumerate(threads) - 1; i >= 0; i--) {
            if (threads[i].getName().equals(name)) {
                return threads[i];
            }
        }
        return null;
    }
}
