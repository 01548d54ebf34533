package everlock.internal.hold;

import com.google.gson.JsonObject;
import everlock.ManualGrant;
import everlock.ManualLocks;

/** What {@link ManualLocks} needs from the proxies or the test double. Times are in milliseconds. */
public interface ManualCalls {
    ManualGrant acquire(JsonObject request, long wait) throws InterruptedException;

    /** Returns the validity. */
    long extend(JsonObject fields) throws InterruptedException;

    void release(JsonObject fields);
}
