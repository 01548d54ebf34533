package everlock.internal.http;

import everlock.internal.Threads;
import java.net.http.HttpClient;

/**
 * One HTTP client of the JDK, with its connections and its thread. {@link Connections} guards the count of requests.
 *
 * <p>That thread keeps the application's class loader. By itself, it ends only after the HTTP client is collected. So
 * {@link #end} stops it.
 */
final class Pool {
    private final HttpClient http;
    private int requests;

    Pool(HttpClient.Builder settings) {
        http = settings.build();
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
        http.shutdownNow();
        Threads.addPools(-1);
    }
}
