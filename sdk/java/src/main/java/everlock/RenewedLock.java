package everlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.Quotes;
import everlock.internal.Threads;
import everlock.internal.hold.HoldTimes;
import everlock.internal.hold.Holding;
import everlock.internal.hold.RenewalLimit;
import everlock.internal.hold.RunEnd;
import everlock.internal.hold.Schedule;
import everlock.internal.hold.TimeLimit;
import everlock.internal.http.Releases;
import everlock.internal.http.Reply;
import everlock.internal.http.Transport;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.StreamSupport;

/** A lock that a proxy has granted. The shared timer renews it until it is closed. */
final class RenewedLock implements Holding {
    // Times are in milliseconds.
    /** Timers stop while the machine is suspended, so the validity is checked at least this often. */
    private static final long CHECK_EVERY = 1_000;
    /** The time between two renewals that a caller waits for. */
    private static final long MIN_PAUSE = 20;

    private final RequestService client;
    private final JsonObject request;
    private final JsonObject grant;
    private final HoldTimes times;
    /** Whether the proxy has chosen the lease. */
    private final boolean hasChosenLease;
    private final Moment since = Moment.now();
    /** Has the reason of a loss. */
    private final CompletableFuture<String> lost = new CompletableFuture<>();

    /** Guards the following fields. It is private, so that the application can't block the timer. */
    private final Object state = new Object();
    private final RenewalLimit limit = new RenewalLimit();
    private long lease;
    /** Null without one. */
    private TimeLimit timeLimit;
    private Moment validUntil;
    /** How much longer than the validity the servers keep the lock. */
    private long reserve;
    /** Null while no renewal is planned. */
    private Moment renewAt;
    private Future<?> timer = CompletableFuture.completedFuture(null);
    private Future<?> renewal = timer;
    private Future<?> releaseAtLimit = timer;
    /** The latest renewal, until it fails or any succeeds. */
    private Renewal pending;
    private String failure;
    private boolean isRevoked;
    private boolean isClosed;
    private RunEnd runEnd = RunEnd.UNKNOWN;

    private record Renewal(int proxy, Moment sent, TimeLimit.Plan plan) {
    }

    private RenewedLock(RequestService client, JsonObject request, JsonObject grant, HoldTimes times) {
        this.client = client;
        this.request = request;
        this.grant = grant;
        // A proxy that ignores leaseUpTo sends no renewalLease.
        long chosen = Json.number(grant, "renewalLease");
        this.hasChosenLease = chosen > 0;
        this.lease = hasChosenLease ? times.withinMaxHold(chosen, 0) : Json.number(request, "lease");
        this.times = times;
    }

    static RenewedLock begin(RequestService client, JsonObject request, Reply grant, HoldTimes times,
            long closingsBefore) {
        var held = new RenewedLock(client, request, grant.body(), times);
        client.holders().add(held, request);
        client.transport().keepFor(held);
        client.heldLocks().add(held, request, closingsBefore);
        held.lost.thenRun(held::leaveClient);
        synchronized (held.state) {
            held.acceptGrant(grant);
            held.tick();
        }
        return held;
    }

    @Override
    public long token() {
        return Json.number(grant, "fencingToken");
    }

    @Override
    public Map<String, Long> tokens() {
        var tokens = new HashMap<>(Map.of(Json.text(request, "key"), token()));
        Json.object(grant, "fencingTokens").entrySet()
                .forEach(it -> tokens.put(it.getKey(), it.getValue().getAsLong()));
        return Map.copyOf(tokens);
    }

    @Override
    public List<Integer> permits() {
        if (grant.get("permitNumbers") instanceof JsonArray numbers) {
            return StreamSupport.stream(numbers.spliterator(), false).map(JsonElement::getAsInt).toList();
        }
        return request.has("permits") ? List.of((int) Json.number(grant, "permit")) : List.of();
    }

    @Override
    public void setTimeLimit(long time) throws InterruptedException {
        times.checkMove(time, Json.number(request, "minHold") - since.elapsed());
        CompletableFuture<Reply> result = moveTimeLimit(time);
        Reply reply;
        try {
            reply = result.get(Transport.RESPONSE_TIMEOUT, TimeUnit.MILLISECONDS);
        } catch (TimeoutException | ExecutionException e) {
            reply = Reply.unknown(0, "no response in time");
        } finally {
            result.cancel(false);
        }
        requireHeld();
        if (!reply.isSuccess()) {
            throw Refusals.of(reply, TimeLimit.unconfirmed(request, reply.failure()));
        }
    }

    @Override
    public long untilTimeLimit() {
        synchronized (state) {
            return timeLimit == null ? Arguments.FOREVER : timeLimit.left();
        }
    }

    @Override
    public LockLostException loss() {
        return left() == 0 && lost.isDone() ? LockLostException.of(request, lost.join()) : null;
    }

    @Override
    public void onLost(Runnable action) {
        lost.thenRun(Threads.forAction(action)::start);
    }

    @Override
    public void setOutcome(String outcome) {
        synchronized (state) {
            runEnd = left() > 0 ? new RunEnd(outcome, null) : runEnd;
        }
    }

    @Override
    public void close() {
        long minHold = Json.number(request, "minHold");
        long within;
        long rest;
        JsonObject fields;
        synchronized (state) {
            within = isRevoked ? Releases.WITHIN : left();
            fields = Json.held(request, isRevoked ? 0 : minHold);
            runEnd.addTo(fields, request);
            rest = Math.max(lease, Json.longestMinimum(request) - since.elapsed());
        }
        if (stop()) {
            leaveClient();
            boolean mustArrive = Json.number(fields, "minHold") < minHold || fields.has("outcome");
            // A lost lock may still be on the nodes.
            String reason = lost.getNow(client.releases().release(fields, within, rest, mustArrive));
            if (reason != null) {
                throw LockLostException.of(request, reason);
            }
        }
    }

    private void acceptGrant(Reply granted) {
        long asked = times.hasTimeLimit() ? Math.min(lease, times.timeLimit()) : lease;
        long first = hasChosenLease ? Json.number(Json.object(grant, "config"), "lease") : asked;
        accept(granted, granted.grantedAt().plus(first));
        if (times.hasTimeLimit()) {
            timeLimit = new TimeLimit(granted.grantedAt().plus(times.timeLimit()), times.timeLimit() <= first);
            validUntil = timeLimit.cap(validUntil);
        }
        long left = validUntil.left();
        // The default reserve for clock drift is no part of the grant's age.
        long age = Math.max(first - first / 100 - left, 0);
        renewAt = Moment.now().plus(Schedule.afterSuccess(lease, left, age, limit.within()));
    }

    /** Makes a renewal due. One that is under way is followed by another as soon as it ends, or is slow. */
    private CompletableFuture<Reply> moveTimeLimit(long time) {
        synchronized (state) {
            requireHeld();
            timeLimit = timeLimit == null ? new TimeLimit(since, false) : timeLimit;
            // Each proxy gets a request, and one gets a second: its connection may have been stale.
            CompletableFuture<Reply> result = timeLimit.move(time, client.transport().proxies() + 1);
            Moment due = pending == null || renewAt == null ? Moment.now() : pending.sent.plus(Schedule.AWAITED_SLOW);
            renewAt = renewAt == null || due.isBefore(renewAt) ? due : renewAt;
            tick();
            return result;
        }
    }

    private void requireHeld() {
        if (left() > 0) {
            return;
        }
        throw lost.isDone() ? LockLostException.of(request, lost.join())
                : new IllegalStateException(Quotes.key(request) + ": the lock is released");
    }

    private void leaveClient() {
        synchronized (state) {
            if (timeLimit != null) {
                timeLimit.endWaits(Reply.unknown(0, "the lock has ended"));
            }
        }
        client.holders().remove(this);
        client.heldLocks().remove(this);
        client.transport().forget(this);
    }

    /** Ends the renewals. Returns false if that has been done before. */
    private boolean stop() {
        Future<?> latest;
        synchronized (state) {
            if (isClosed) {
                return false;
            }
            isClosed = true;
            timer.cancel(false);
            releaseAtLimit.cancel(false);
            latest = renewal;
        }
        latest.cancel(false);
        return true;
    }

    @Override
    public long left() {
        synchronized (state) {
            long left = isClosed || lost.isDone() ? 0 : validUntil.left();
            if (left == 0 && !isClosed && !lost.isDone()) {
                boolean isTimeLimit = timeLimit != null && timeLimit.isReachedAt(validUntil);
                lose(isTimeLimit ? TimeLimit.REACHED : "its validity has ended: " + failure);
            }
            return left;
        }
    }

    /** Work that hangs releases nothing, and a request that the servers have executed late keeps the lock too long. */
    private void lose(String reason) {
        if (timeLimit != null) {
            JsonObject fields = Json.held(request, isRevoked ? 0 : Json.number(request, "minHold"));
            long within = lease;
            timeLimit.releaseAfter(lease, validUntil.left()).ifPresent(delay ->
                    releaseAtLimit = Threads.after(delay, () -> client.releases().releaseLost(fields, within)));
        }
        runEnd = isRevoked ? RunEnd.REVOKED : since.elapsed() >= times.maxHold() ? RunEnd.HELD_TOO_LONG : RunEnd.LOST;
        lost.complete(reason);
    }

    /** Notices the end of the validity, begins a renewal if one is due, and sets the timer again. */
    private void tick() {
        synchronized (state) {
            long left = left();
            if (since.elapsed() >= times.maxHold()) {
                renewAt = null;
                failure = "maxHold is over";
            }
            if (timeLimit != null && timeLimit.isTooNear(left)) {
                renewAt = null;
            }
            if (left > 0 && untilRenewal() == 0) {
                renew(left);
            }
            timer.cancel(false);
            if (left > 0) {
                long next = Math.min(left, untilRenewal());
                timer = Threads.after(Math.min(next, CHECK_EVERY), this::tick);
            }
        }
    }

    private long untilRenewal() {
        return renewAt == null ? Long.MAX_VALUE : renewAt.left();
    }

    private JsonObject extension(long asked) {
        JsonObject fields = Json.held(request, Json.number(request, "minHold"));
        fields.addProperty("lease", asked);
        fields.addProperty("validFor", Math.max(left(), 1));
        fields.add("receipt", grant.get("receipt"));
        return fields;
    }

    private void renew(long left) {
        // A slow renewal may still succeed. So it goes on, beside one on the next proxy.
        if (pending != null) {
            client.transport().leave(pending.proxy);
        }
        long full = hasChosenLease ? times.withinMaxHold(lease, since.elapsed()) : lease;
        var plan = timeLimit == null ? new TimeLimit.Plan(full, null, 0) : timeLimit.plan(full, left, reserve);
        var own = new Renewal(client.transport().current(), Moment.now(), plan);
        long timeout = Math.min(left, Transport.RESPONSE_TIMEOUT);
        pending = own;
        renewAt = own.sent.plus(Schedule.inSilence(left, limit.within(), isAwaited()));
        CompletableFuture<Reply> reply = client.transport().postAsync("extend", extension(plan.lease()), timeout);
        renewal = reply;
        reply.thenAccept(result -> renewed(result, own));
    }

    private void renewed(Reply reply, Renewal own) {
        synchronized (state) {
            long left = left();
            if (left == 0) {
                // A late success does not bring it back.
                return;
            }
            if (reply.isSuccess()) {
                succeeded(reply, own);
            } else if (reply.isGone()) {
                isRevoked = reply.is("revoked");
                lose(reply.failure());
            } else if (times.hasTimeLimit() && reply.maxLease() > 0) {
                // The acquire has asked for less than the lease, so it could not show that the maximum is lower.
                lease = Math.min(lease, reply.maxLease());
                pending = null;
                renewAt = own.sent.plus(MIN_PAUSE);
            } else {
                failed(reply, own, left);
            }
            tick();
        }
    }

    private void failed(Reply reply, Renewal own, long left) {
        if (timeLimit != null) {
            timeLimit.follow(own.plan, reply);
        }
        if (pending == own) {
            pending = null;
            failure = reply.failure();
            renewAt = isAwaited() ? own.sent.plus(MIN_PAUSE)
                    : Moment.now().plus(Schedule.afterFailure(left, own.sent.elapsed(), limit.within()));
        }
    }

    private void succeeded(Reply reply, Renewal own) {
        accept(reply, own.sent.plus(own.plan.lease()));
        if (timeLimit != null) {
            timeLimit.follow(own.plan, reply);
        }
        long took = own.sent.elapsed();
        long pause = timeLimit != null && timeLimit.isReachedAt(validUntil)
                ? Schedule.atLimit(lease, took, limit.within())
                : Schedule.afterSuccess(lease, validUntil.left(), took, limit.within());
        renewAt = Moment.now().plus(isAwaited() ? 0 : pause);
    }

    private boolean isAwaited() {
        return timeLimit != null && timeLimit.isAwaited();
    }

    /** Takes the validity of a success, whose request has asked for a lease until {@code leaseEnd}. */
    private void accept(Reply reply, Moment leaseEnd) {
        // No more than a lease counts, nothing beyond the time limit, and responses may arrive out of order.
        Moment until = reply.validUntil().plus(-Math.max(reply.validUntil().left() - lease, 0));
        if (timeLimit == null) {
            limit.follow(reply);
        } else {
            // This response may be about a shorter lease than the lock has.
            limit.tighten(reply);
            until = timeLimit.cap(until);
        }
        boolean isLater = validUntil == null || until.left() > validUntil.left()
                || timeLimit != null && validUntil.isBefore(until);
        validUntil = isLater ? until : validUntil;
        if (isLater && reply.validUntil().isBefore(leaseEnd)) {
            reserve = reply.validUntil().elapsed() - leaseEnd.elapsed();
        }
        pending = null;
        failure = "no renewal has succeeded in time";
    }
}
