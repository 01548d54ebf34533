package everlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Limits;
import everlock.internal.hold.HoldTimes;
import everlock.internal.hold.Holding;
import everlock.internal.spring.Transactions;
import everlock.internal.threads.Entry;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * The name of a lock with its settings. It is immutable: each setting returns a copy. It is not reentrant, but
 * {@link #asThreadLock} is.
 */
public final class Lock {
    private final Everlock client;
    /** The fields of an acquire, as in the HTTP API. */
    private final JsonObject fields;
    private final String note;
    private final HoldTimes times;

    private Lock(Everlock client, JsonObject fields, String note, HoldTimes times) {
        times.requireRoomFor(Json.number(fields, "minHold"));
        this.client = client;
        this.fields = fields;
        this.note = note;
        this.times = times;
    }

    static Lock named(Everlock client, String name, String... also) {
        var fields = new JsonObject();
        fields.addProperty("key", client.prefix().key("name", name));
        Arguments.require(also != null, "also must not be null");
        var others = new JsonArray();
        for (String other : new LinkedHashSet<>(Arrays.asList(also))) {
            if (!name.equals(other)) {
                others.add(client.prefix().key("each of also", other));
            }
        }
        if (!others.isEmpty()) {
            fields.add("also", others);
        }
        return new Lock(client, fields, client.processNote().ofLock(), HoldTimes.NONE);
    }

    Lock permits(int permits) {
        Arguments.require(1 <= permits && permits <= Limits.MAX_PERMITS, "permits must be 1 to " + Limits.MAX_PERMITS);
        return with("permits", new JsonPrimitive(permits));
    }

    Lock shared() {
        return with("shared", new JsonPrimitive(true));
    }

    /**
     * How long the lock outlives a holder that dies. The default is {@linkplain Everlock.Builder#lease that of the
     * client}. Without one, it suits the set-up: 30 s on one primary, 60 s under Sentinel, and otherwise 10 s, within
     * the limits of the servers.
     */
    public Lock lease(Duration time) {
        return with("lease", new JsonPrimitive(Arguments.millis("lease", time, Limits.MIN_LEASE)));
    }

    /** Keeps a mutex for at least this time, even after its release or a crash. */
    public Lock minHold(Duration time) {
        Arguments.require(!fields.has("permits") && !fields.has("shared"), "minHold is only for a mutex");
        return with("minHold", new JsonPrimitive(Arguments.millis("minHold", time, 0)));
    }

    /** Ends the renewals after this time, so the lock is lost within one more lease, by default within 10 s. */
    public Lock maxHold(Duration time) {
        return new Lock(client, fields, note, new HoldTimes(Arguments.millis("maxHold", time, 1), times.timeLimit()));
    }

    /**
     * Ends the lock this long after its grant, unless {@link Held#setTimeLimit} moves the limit. The holder is told as
     * of any loss. The limit may be longer than the maximum lease.
     */
    public Lock timeLimit(Duration time) {
        long limit = Arguments.millis("timeLimit", time, Limits.MIN_LEASE);
        return new Lock(client, fields, note, new HoldTimes(times.maxHold(), limit));
    }

    /** How many permits of a semaphore the holder gets. The default is 1. */
    public Lock take(int count) {
        Arguments.require(1 <= count && count <= Json.number(fields, "permits"),
                "take must be from 1 to the permits of a semaphore");
        return with("take", new JsonPrimitive(count));
    }

    /** Makes waiters get the lock in the order of their arrival. */
    public Lock fifo() {
        Arguments.require(!fields.has("also"), "fifo is only for a lock with one name");
        return with("fifo", new JsonPrimitive(true));
    }

    /**
     * A text that the status of the lock shows to others. With an empty one, the lock has no note. For the default, see
     * {@link Everlock.Builder#processNote}.
     */
    public Lock note(String text) {
        return new Lock(client, fields, Arguments.text("note", text, 0, Limits.MAX_NOTE_BYTES), times);
    }

    /** Waits for the lock. It throws {@link UnavailableException} if no proxy has answered for 30 s. */
    public Held acquire() throws InterruptedException {
        return acquire(Arguments.FOREVER);
    }

    /** Waits for this time, also through outages, and then throws {@link ContendedException} if the lock is busy. */
    public Held acquire(Duration wait) throws InterruptedException {
        return acquire(Arguments.millis("wait", wait, 0));
    }

    /** Tries once. The result is empty only if the lock is busy. */
    public Optional<Held> tryAcquire() throws InterruptedException {
        return tryAcquire(Duration.ZERO);
    }

    /** Waits for this time. The result is empty only if the lock is busy. */
    public Optional<Held> tryAcquire(Duration wait) throws InterruptedException {
        try {
            return Optional.of(acquire(wait));
        } catch (ContendedException e) {
            return Optional.empty();
        }
    }

    /**
     * This mutex as a reentrant lock of the JDK, without conditions. All such locks of one client with the same names
     * share their counts, and the settings of the outermost one apply.
     *
     * <p>Its methods throw {@link UnavailableException} if they get no decision. After a loss, each attempt to enter it
     * again and the last {@code unlock} throw {@link LockLostException}. {@link #asThreadLock} forgets a lost lock
     * instead.
     */
    public java.util.concurrent.locks.Lock asLock() {
        Arguments.require(!fields.has("permits") && !fields.has("shared"), "asLock is only for a mutex");
        return new ReentrantMutex(new Entrance(this, Entry.Role.STRICT));
    }

    /** This mutex as a reentrant lock that forgets a loss. The settings of a thread's outermost lock apply. */
    public ThreadLock asThreadLock() {
        Arguments.require(!fields.has("permits") && !fields.has("shared"),
                "asThreadLock is only for a mutex: for readers, use getReadWriteLock");
        return new ThreadLock(new Entrance(this, Entry.Role.WRITER));
    }

    /** This mutex as the writer's lock, with a lock for readers that has the same settings. Both are reentrant. */
    public ThreadReadWriteLock asReadWriteLock() {
        Arguments.require(Stream.of("permits", "shared", "also", "minHold").noneMatch(fields::has),
                "asReadWriteLock is only for a mutex with one name and without minHold");
        return new ThreadReadWriteLock(new ThreadLock(new Entrance(shared(), Entry.Role.READER)), asThreadLock());
    }

    Held acquire(long wait) throws InterruptedException {
        return hold(wait, holding -> new Held(holding, this));
    }

    /** Waits for the lock, and returns what {@code keep} makes of it. */
    <T> T hold(long wait, Function<Holding, T> keep) throws InterruptedException {
        return Stopwatch.hold(this, () -> client.service().acquire(requestToHold(), wait, times), keep);
    }

    <T> T holdUninterruptibly(long wait, Function<Holding, T> keep) {
        return Stopwatch.hold(this, () -> client.service().acquireUninterruptibly(requestToHold(), wait, times),
                keep);
    }

    /** Follows a release by the application. Permits guard no data, and a minimum hold outlasts the release. */
    void noteRelease() {
        if (!fields.has("permits") && Json.number(fields, "minHold") == 0 && !isJob() && Transactions.mayWrite()) {
            client.earlyReleases().note(keys());
        }
    }

    boolean isJob() {
        return fields.has("period");
    }

    Everlock client() {
        return client;
    }

    /** The first name, with the client's prefix. */
    String key() {
        return Json.text(fields, "key");
    }

    /** All names, with the client's prefix. */
    Set<String> keys() {
        return Json.names(fields);
    }

    /** The fields of a new acquisition. */
    JsonObject request() {
        JsonObject request = fields.deepCopy();
        request.addProperty("uuid", UUID.randomUUID() + (note.isEmpty() ? "" : "#" + note));
        return request;
    }

    private JsonObject requestToHold() {
        if (!client.service().makesOwners()) {
            return request();
        }
        JsonObject request = fields.deepCopy();
        if (!note.isEmpty()) {
            request.addProperty("note", note);
        }
        return request;
    }

    Lock with(String field, JsonPrimitive value) {
        JsonObject copy = fields.deepCopy();
        copy.add(field, value);
        return new Lock(client, copy, note, times);
    }
}
