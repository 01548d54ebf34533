package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.OptionalInt;

/** The record of a job's last run. It is immutable, and its times follow the clocks of the servers. */
public final class LastRun {
    private final JsonObject fields;

    LastRun(JsonObject fields) {
        this.fields = fields;
    }

    /**
     * "running", "succeeded", "failed", "stopped" by everlock, "ended" with an unknown result, or "abandoned" by a
     * holder that has stopped renewing. More outcomes may be added.
     */
    public String outcome() {
        return Json.text(fields, "outcome");
    }

    /** The exit code of a command that has failed. */
    public OptionalInt exitCode() {
        return fields.has("exitCode") ? OptionalInt.of((int) Json.number(fields, "exitCode")) : OptionalInt.empty();
    }

    /** Why the run was stopped: "lost", "revoked", "held_too_long" or "cancelled". More reasons may be added. */
    public Optional<String> reason() {
        return LockStatus.text(fields, "reason");
    }

    /** The note of its holder. */
    public Optional<String> note() {
        return LockStatus.text(fields, "note");
    }

    /** The period of the job. It is empty for a job of ShedLock. */
    public Optional<Duration> period() {
        return LockStatus.time(fields, "period").filter(Duration::isPositive);
    }

    /** 0 for the first run of a period, 1 for its first repetition, and so on. */
    public int retry() {
        return (int) Json.number(fields, "retry");
    }

    /** When the run began. */
    public Instant startedAt() {
        return Instant.ofEpochMilli(Json.number(fields, "startedAt"));
    }

    /** When the run ended. It is empty while the run goes on, and if it is abandoned. */
    public Optional<Instant> endedAt() {
        return LockStatus.time(fields, "endedAt").map(Instant.EPOCH::plus);
    }

    /** The end of the last success, which may be that of an earlier run. It is empty if none is known. */
    public Optional<Instant> succeededAt() {
        return LockStatus.time(fields, "succeededAt").map(Instant.EPOCH::plus);
    }

    /** The age of {@link #succeededAt}. */
    public Optional<Duration> sinceSuccess() {
        return LockStatus.time(fields, "sinceSuccess");
    }

    /** Whether no run is going, and none has begun for one and a half periods. */
    public boolean isOverdue() {
        return Json.flag(fields, "overdue");
    }

    @Override
    public String toString() {
        return fields.toString();
    }
}
