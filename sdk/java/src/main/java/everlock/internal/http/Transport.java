package everlock.internal.http;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;

/** Sends single requests of the HTTP API, to proxies or to the native library. Times are in milliseconds. */
public interface Transport {
    /** A response must arrive within this time, besides the wait for the lock. */
    long RESPONSE_TIMEOUT = 10_000;

    Reply post(String operation, JsonObject fields, long timeout) throws InterruptedException;

    /** The result never fails. Cancelling it ends the request. */
    CompletableFuture<Reply> postAsync(String operation, JsonObject fields, long timeout);

    /** The native library counts as one. */
    default int proxies() {
        return 1;
    }

    /** The index of the proxy that gets the next request. */
    default int current() {
        return 0;
    }

    /** Moves on from a proxy that is silent. */
    default void leave(int index) {
    }

    /** Keeps the connections between the renewals of this lock. */
    void keepFor(Object lock);

    /** Further calls for the same lock do nothing. */
    void forget(Object lock);

    /** From now on, keeps connections and threads only while locks or requests need them. */
    void close();
}
