package everlock.internal.hold;

import com.google.gson.JsonObject;
import everlock.internal.Warnings;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/** Warns once of each lock that outlasts the closing of its client. ShedLock's jobs have a warning of their own. */
public final class HeldLocks {
    private final Map<Holding, JsonObject> unreported = new ConcurrentHashMap<>();
    private final AtomicLong closings = new AtomicLong();

    /** How often the client has been closed. */
    public long closings() {
        return closings.get();
    }

    /** Warns at once if the client has been closed since the acquire read {@link #closings}. */
    public void add(Holding held, JsonObject request, long closingsBefore) {
        unreported.put(held, request);
        if (closings() != closingsBefore) {
            warn(held);
        }
    }

    public void remove(Holding held) {
        unreported.remove(held);
    }

    public void warnOfAll() {
        closings.incrementAndGet();
        unreported.keySet().forEach(this::warn);
    }

    private void warn(Holding held) {
        JsonObject request = unreported.remove(held);
        if (request != null) {
            Warnings.log(request, "the client is closed, but this lock is still held. It is renewed until it is "
                    + "released or the process ends, since its work may still run. Release it before you close the "
                    + "client");
        }
    }
}
