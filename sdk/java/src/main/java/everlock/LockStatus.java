package everlock;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import everlock.internal.Json;
import java.time.Duration;
import java.util.List;
import java.util.Optional;

/** The state of a lock when {@link Everlock#status} read it. It is immutable. */
public final class LockStatus {
    private final JsonObject fields;

    LockStatus(JsonObject fields) {
        this.fields = fields;
    }

    /** Whether the name is held as a mutex or a write lock. Readers and permits are only in {@link #holders}. */
    public boolean isLocked() {
        return Json.flag(fields, "locked");
    }

    /** The holder's note. For its default, see {@link Everlock.Builder#processNote}. */
    public Optional<String> note() {
        return text(fields, "note");
    }

    /** The time since the lock was acquired. It is empty if the lock is free, or the time unknown. */
    public Optional<Duration> heldFor() {
        return time(fields, "heldFor");
    }

    /** The time until the lock ends without a renewal or release. It is empty if the lock is free, or has no end. */
    public Optional<Duration> remaining() {
        return time(fields, "remaining");
    }

    /** Whether the holder has released the lock, which stays for the rest of its minimum hold. */
    public boolean isFinished() {
        return Json.flag(fields, "finished");
    }

    /** Whether the holder is revoked, and can't renew the lock. */
    public boolean isRevoked() {
        return Json.flag(fields, "revoked");
    }

    /** The number of requests that wait with {@link Lock#fifo}. */
    public int queueLength() {
        return (int) Json.number(fields, "queueLength");
    }

    /** The readers and the owners of permits, the oldest first. */
    public List<Holder> holders() {
        return Json.elements(fields, "holders").map(it -> new Holder(it.getAsJsonObject())).toList();
    }

    /** The number of writers that wait for the {@link #holders}; at most one for each proxy. */
    public int writersWaiting() {
        return (int) Json.number(fields, "writersWaiting");
    }

    /** Whether the lock has no holder, but so many nodes have {@link #leftovers} that no writer can get it. */
    public boolean isBlocked() {
        return Json.flag(fields, "blocked");
    }

    /** What nodes have of the lock besides the values of its holders. */
    public List<Leftover> leftovers() {
        return Json.elements(fields, "leftovers").map(it -> new Leftover(it.getAsJsonObject())).toList();
    }

    /**
     * The time for which new locks are paused because Redis has lost its data. A holder may then exist although none is
     * shown. It is empty outside the pause.
     */
    public Optional<Duration> pausedFor() {
        return time(fields, "pausedFor");
    }

    /** With {@link #pausedFor}: a sentence that explains the pause to people. */
    public Optional<String> warning() {
        return text(fields, "warning");
    }

    /** The last run of a job, also after its lock has ended. It is empty if none is known. */
    public Optional<LastRun> lastRun() {
        return fields.get("lastRun") instanceof JsonObject run ? Optional.of(new LastRun(run)) : Optional.empty();
    }

    @Override
    public String toString() {
        return fields.toString();
    }

    static Optional<String> text(JsonObject of, String field) {
        return Optional.of(Json.text(of, field)).filter(text -> !text.isEmpty());
    }

    static Optional<Duration> time(JsonObject of, String field) {
        return of.get(field) instanceof JsonPrimitive value && value.isNumber()
                ? Optional.of(Duration.ofMillis(value.getAsLong())) : Optional.empty();
    }

    /** A reader, or an owner of permits. */
    public static final class Holder {
        private final JsonObject fields;

        private Holder(JsonObject fields) {
            this.fields = fields;
        }

        /** The holder's note. */
        public Optional<String> note() {
            return text(fields, "note");
        }

        /** The time since the holder acquired the lock. */
        public Duration heldFor() {
            return Duration.ofMillis(Json.number(fields, "heldFor"));
        }

        /** The time until the holder's lease ends without a renewal. */
        public Duration remaining() {
            return Duration.ofMillis(Json.number(fields, "remaining"));
        }

        /** The numbers of the holder's permits, from 1 on. */
        public List<Integer> permits() {
            return Json.elements(fields, "permitNumbers").map(JsonElement::getAsInt).toList();
        }

        /** Whether the holder is revoked, and can't renew the lock. */
        public boolean isRevoked() {
            return Json.flag(fields, "revoked");
        }

        @Override
        public String toString() {
            return fields.toString();
        }
    }

    /** A value on some nodes that belongs to no holder. {@code everlock release NAME --force} deletes it. */
    public static final class Leftover {
        private final JsonObject fields;

        private Leftover(JsonObject fields) {
            this.fields = fields;
        }

        /** "leftover", or "placeholder" if a rebuild has found several owners. More kinds may be added. */
        public String kind() {
            return Json.text(fields, "kind");
        }

        /** The number of nodes that have the value. */
        public int nodes() {
            return (int) Json.number(fields, "nodes");
        }

        /** The acquisition that has left the value. It is empty for a placeholder, and for another client's key. */
        public Optional<String> acquisition() {
            return text(fields, "acquisition");
        }

        /** The note of the value's owner. */
        public Optional<String> note() {
            return text(fields, "note");
        }

        /** The time until the value has expired on all of these nodes. It is empty if it never does. */
        public Optional<Duration> remaining() {
            return time(fields, "remaining");
        }

        @Override
        public String toString() {
            return fields.toString();
        }
    }
}
