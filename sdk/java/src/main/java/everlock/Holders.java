package everlock;

import com.google.gson.JsonObject;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Knows which thread has acquired each lock of a client, to warn of one that waits for itself. */
final class Holders {
    private final Map<Holding, Thread> threads = new ConcurrentHashMap<>();

    void add(Holding held) {
        threads.put(held, Thread.currentThread());
    }

    void remove(Holding held) {
        threads.remove(held);
    }

    /** Warns once for each outer lock. */
    void warnIfNested(JsonObject request) {
        Set<String> names = Json.names(request);
        if (threads.entrySet().removeIf(it -> it.getValue() == Thread.currentThread()
                && !Collections.disjoint(it.getKey().tokens().keySet(), names))) {
            Warnings.log(request, "this thread has the lock, and may wait for itself. Locks are not reentrant: "
                    + "remove the inner one, or use asLock() for both");
        }
    }
}
