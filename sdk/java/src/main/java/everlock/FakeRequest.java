package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Limits;
import everlock.internal.hold.HoldTimes;
import java.time.Duration;
import java.util.Collections;
import java.util.Set;

/** A request to a {@link FakeService}, with the rules that a proxy applies to it. Times are in milliseconds. */
record FakeRequest(JsonObject fields, HoldTimes times) {
    /** No deployment has a higher maximum lease. */
    private static final long LONGEST_LEASE = Duration.ofHours(12).toMillis();
    private static final int MAX_NAMES = 100;

    FakeRequest {
        Arguments.require(Json.number(fields, "lease") <= LONGEST_LEASE, "lease must be at most 12 hours");
        Arguments.require(Json.number(fields, "minHold") <= Job.LONGEST_MINIMUM, "minHold must be at most 31 days");
        Arguments.require(Json.names(fields).size() <= MAX_NAMES, "also takes up to " + (MAX_NAMES - 1) + " names");
    }

    Set<String> names() {
        return Json.names(fields);
    }

    long lease() {
        return fields.has("lease") ? Json.number(fields, "lease") : Limits.DEFAULT_LEASE;
    }

    /** Without a time limit, the lock ends one lease after its last renewal. One follows each third of the lease. */
    long lasts() {
        if (times.hasTimeLimit()) {
            return times.timeLimit();
        }
        long interval = lease() / 3;
        return (times.maxHold() - 1) / interval * interval + lease();
    }

    /** The number of permits that it allows. A mutex shares its name with nobody, and has none. */
    long capacity() {
        return fields.has("shared") ? Limits.MAX_PERMITS : Json.number(fields, "permits");
    }

    long take() {
        return Math.max(Json.number(fields, "take"), 1);
    }

    boolean isMutex() {
        return capacity() == 0;
    }

    boolean isFifo() {
        return fields.has("fifo");
    }

    /** Whether a later request must wait for as long as this one does. Several names reserve no free one. */
    boolean precedes(FakeRequest later, boolean isHeld) {
        boolean reserves = isMutex() && (isHeld || !fields.has("also")) || take() > 1;
        return !Collections.disjoint(names(), later.names())
                && (isFifo() && later.isFifo() || reserves && !later.isMutex());
    }
}
