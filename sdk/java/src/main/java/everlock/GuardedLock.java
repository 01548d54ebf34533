package everlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.Quotes;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import everlock.internal.direct.Call;
import everlock.internal.hold.HoldTimes;
import everlock.internal.hold.Holding;
import everlock.internal.hold.RunEnd;
import everlock.internal.hold.TimeLimit;
import everlock.internal.http.Reply;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.StreamSupport;

/** A lock whose guard is in the native library. The guard renews it, and knows its validity. */
final class GuardedLock implements Holding {
    // The places in the result of the call.
    private static final int OWNER = 0;
    private static final int TOKEN = 1;
    private static final int LEASE = 3;
    private static final int PERMITS = 4;
    private static final int TOKENS = 5;

    private final RequestService client;
    private final JsonObject request;
    private final Call guard;
    private final JsonArray grant;
    private final HoldTimes times;
    private final Moment since;
    private final AtomicBoolean isClosed = new AtomicBoolean();
    /** Null without one. */
    private volatile Moment timeLimit;
    private volatile String outcome;

    private GuardedLock(RequestService client, JsonObject request, Call guard, HoldTimes times) {
        Call.Result result = guard.result().join();
        this.client = client;
        this.request = request;
        this.guard = guard;
        this.grant = result.value().getAsJsonArray();
        this.times = times;
        this.since = result.collectedAt();
        this.timeLimit = times.hasTimeLimit() ? since.plus(times.timeLimit()) : null;
    }

    static GuardedLock begin(RequestService client, JsonObject request, Call guard, HoldTimes times,
            long closingsBefore) {
        var held = new GuardedLock(client, request, guard, times);
        client.holders().add(held, request);
        client.heldLocks().add(held, request, closingsBefore);
        guard.end().thenRun(held::leaveClient);
        return held;
    }

    @Override
    public long token() {
        return grant.get(TOKEN).getAsLong();
    }

    @Override
    public Map<String, Long> tokens() {
        var tokens = new HashMap<>(Map.of(Json.text(request, "key"), token()));
        elements(TOKENS).stream().map(JsonElement::getAsJsonArray)
                .forEach(pair -> tokens.put(pair.get(0).getAsString(), pair.get(1).getAsLong()));
        return Map.copyOf(tokens);
    }

    @Override
    public List<Integer> permits() {
        return request.has("permits") ? elements(PERMITS).stream().map(JsonElement::getAsInt).toList() : List.of();
    }

    @Override
    public long left() {
        return isClosed.get() ? 0 : guard.remaining();
    }

    @Override
    public void setTimeLimit(long time) throws InterruptedException {
        times.checkMove(time, Json.number(request, "minHold") - since.elapsed());
        requireHeld();
        timeLimit = Moment.now().plus(time);
        Reply reply = guard.change("setTimeLimit", Long.toString(time)).get().reply();
        requireHeld();
        if (!reply.isSuccess()) {
            throw Refusals.of(reply, TimeLimit.unconfirmed(request, reply.failure()));
        }
    }

    @Override
    public long untilTimeLimit() {
        Moment limit = timeLimit;
        return limit == null ? Arguments.FOREVER : limit.left();
    }

    @Override
    public LockLostException loss() {
        // The validity ends a moment before the guard reports why.
        String cause = left() > 0 ? null : guard.end().join();
        return cause == null ? null : LockLostException.of(request, reasonOf(cause));
    }

    @Override
    public void onLost(Runnable action) {
        Thread thread = Threads.forAction(action);
        guard.end().thenAccept(cause -> {
            if (cause != null) {
                thread.start();
            }
        });
    }

    @Override
    public void setOutcome(String value) {
        outcome = value;
    }

    @Override
    public void close() {
        LockLostException loss = loss();
        if (isClosed.getAndSet(true)) {
            return;
        }
        // A lock that is revoked is still on the nodes.
        Call release = outcome == null ? guard.finish("release", "")
                : guard.finish("endRun", "{\"outcome\":\"" + outcome + "\"}");
        Call.Result result = release.join();
        if (Json.longestMinimum(request) > 0) {
            // The library warns if the minimum hold is lost, and a job's process may end right after this call.
            Warnings.flush();
        }
        loss = loss != null ? loss : loss();
        if (loss != null) {
            recordStop(guard.end().join());
            throw loss;
        }
        if (!result.isSuccess()) {
            failed(result.reply());
        }
    }

    /**
     * The library drops a lost guard, which then records the end of its job's run in the background. This request makes
     * the record visible when the run returns.
     */
    private void recordStop(String cause) {
        if (!request.has("period") || cause.equals("revoked")) {
            return;
        }
        RunEnd end = cause.equals("max_hold") ? RunEnd.HELD_TOO_LONG : RunEnd.LOST;
        JsonObject fields = Json.held(request, 0);
        fields.add("uuid", grant.get(OWNER));
        end.addTo(fields, request);
        client.releases().release(fields, 0, rest(), true);
    }

    /** The longest time for which the nodes keep the lock without a release. */
    private long rest() {
        return Math.max(grant.get(LEASE).getAsLong(), Json.longestMinimum(request) - since.elapsed());
    }

    private void failed(Reply release) {
        if (release.isGone()) {
            throw LockLostException.of(request, release.failure());
        }
        Warnings.log(request, "the release has failed, and is repeated in the background. If the nodes have the lock, "
                + "it ends within " + (rest() + 999) / 1_000 + " s: " + release.failure());
    }

    private void requireHeld() {
        if (left() == 0) {
            LockLostException loss = loss();
            throw loss != null ? loss : new IllegalStateException(Quotes.key(request) + ": the lock is released");
        }
    }

    private void leaveClient() {
        client.holders().remove(this);
        client.heldLocks().remove(this);
    }

    private List<JsonElement> elements(int place) {
        return grant.get(place) instanceof JsonArray all ? StreamSupport.stream(all.spliterator(), false).toList()
                : List.of();
    }

    private static String reasonOf(String cause) {
        return switch (cause) {
            case "time_limit" -> TimeLimit.REACHED;
            case "max_hold" -> "its validity has ended: maxHold is over";
            case "expired" -> "its validity has ended: no renewal has succeeded in time";
            case "failed_over" -> "its validity has ended: Redis has failed over, so it could not be renewed";
            case "revoked" -> "an operator has revoked it (revoked)";
            case "gone" -> "the servers no longer have it (not_held)";
            default -> "its renewals have stopped, since the JVM stood still for two leases, or its client has failed";
        };
    }
}
