package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Limits;
import everlock.internal.Moment;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import everlock.internal.hold.JobHolding;
import everlock.internal.hold.RenewalLimit;
import everlock.internal.hold.RunEnd;
import everlock.internal.http.Reply;
import everlock.internal.http.Transport;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * The lock of a running ShedLock job. Times are in milliseconds.
 *
 * <p>The nodes keep it for its minimum hold, so it does not end with its validity, as a {@link Held} does. The validity
 * only decides what a request may do. Within it, a renewal may store the lock on nodes that lack it, and an acquire may
 * raise the minimum. After it, only an ordinary extension is sent, which must find the owner's key.
 *
 * <p>A node that restarts with its data confirms no ordinary extension during its pause, but lengthens the key all the
 * same. So the renewals go on until the pause is over, even if the stored minimum ends before.
 */
final class Job implements JobHolding {
    static final long LONGEST_MINIMUM = Duration.ofDays(31).toMillis();
    private static final long RETRY_AFTER = 250;
    /** How long an extension waits for the nodes before it goes on in the background. */
    private static final long EXTEND_WITHIN = 5_000;

    private final RequestService client;
    private final JsonObject request;
    /** The first grant. With its receipt, the nodes count each minimum from {@link #began}, also after a restart. */
    private final JsonObject grant;
    private final Moment began;
    private final RenewalLimit renewalLimit = new RenewalLimit();
    private long lease;
    private Moment validUntil;
    /** The end of lockAtMostFor, and the last one that the nodes have confirmed. */
    private Moment end;
    private Moment storedEnd;
    /** The end of a pause plus one lease. The renewals in the pause keep the key until then, if it exists. */
    private Moment keptUntil;
    /** The acquires that are under way, or may still be executed. */
    private int unclear;
    private Future<?> timer = CompletableFuture.completedFuture(null);
    private Moment renewAt;
    private Future<?> renewal = timer;
    private int proxy;
    /** Why the latest extension has not taken effect. */
    private Reply failure;
    private String loss;
    private RunEnd runEnd = RunEnd.UNKNOWN;
    private boolean isOver;

    Job(RequestService client, JsonObject request, Reply grant, Moment began) {
        this.client = client;
        this.request = request;
        this.grant = grant.body();
        this.began = began;
        lease = Json.number(request, "lease");
        validUntil = grant.validUntil();
        end = began.plus(Json.number(request, "minHold"));
        storedEnd = end;
        keptUntil = began;
        renewalLimit.follow(grant);
        client.runningJobs().add(this);
        client.transport().keepFor(this);
        renewAfter(lease / 5);
    }

    @Override
    public long token() {
        return Json.number(grant, "fencingToken");
    }

    @Override
    public synchronized boolean isLost() {
        return loss != null;
    }

    @Override
    public long age() {
        return began.elapsed();
    }

    @Override
    public boolean extend(long most) {
        Arguments.require(most <= LONGEST_MINIMUM, "lockAtMostFor must be at most 31 days");
        synchronized (this) {
            end = Moment.now().plus(most);
            failure = Reply.unknown(0, "no response in time");
        }
        CompletableFuture<Void> renewed = renew();
        Future<?> limit = Threads.after(EXTEND_WITHIN, () -> renewed.complete(null));
        renewed.join();
        limit.cancel(false);
        synchronized (this) {
            if (loss == null && storedEnd != end) {
                if (!failure.isTransient()) {
                    throw Refusals.of(failure, request);
                }
                Warnings.log(request, "the extension is repeated in the background, and must succeed within "
                        + mayLast() / 1_000 + " s: " + failure.failure());
            }
            return loss == null;
        }
    }

    @Override
    public void unlock(long least) {
        JsonObject fields = Json.held(request, Math.min(least, LONGEST_MINIMUM));
        long rest;
        synchronized (this) {
            rest = Math.max(end.left(), storedEnd.left());
            if (rest == 0) {
                runEnd = loss == null ? RunEnd.HELD_TOO_LONG : runEnd;
                lose("lockAtMostFor is over");
            }
            isOver = true;
            timer.cancel(false);
            runEnd.addTo(fields, request);
            if (unclear > 0) {
                client.releases().undoLater(fields, rest);
            }
        }
        String reason = client.releases().release(fields, rest, rest, least < age() + rest);
        leaveClient();
        if (reason != null) {
            lose(reason);
        }
    }

    /** The lock is not released, since the job may work until the process ends. */
    synchronized void warnOfShutdown() {
        Warnings.log(request, "the job still runs at shutdown. If the process ends first, its lock stays for up to "
                + (Math.max(end.left(), mayLast()) + 999) / 1_000 + " s; `everlock revoke` shortens that. "
                + "Let the scheduler wait for its jobs: in Spring Boot, set "
                + "spring.task.scheduling.shutdown.await-termination and await-termination-period");
    }

    private void leaveClient() {
        client.runningJobs().remove(this);
        client.transport().forget(this);
    }

    /** The time for which the lock may still exist if no further request succeeds. */
    private long mayLast() {
        return Math.max(Math.max(validUntil.left(), storedEnd.left()), keptUntil.left());
    }

    private synchronized void renewAfter(long delay) {
        timer.cancel(false);
        renewAt = Moment.now().plus(delay);
        if (!isOver) {
            timer = Threads.after(Math.min(delay, renewalLimit.left()), this::tick);
        }
    }

    private synchronized void tick() {
        if (!isOver && !renewal.isDone()) {
            client.transport().leave(proxy);
        }
        if (end.left() > 0) {
            renew();
        } else {
            leaveClient();
        }
    }

    private synchronized CompletableFuture<Void> renew() {
        long valid = validUntil.left();
        if (!isOver && mayLast() == 0) {
            runEnd = RunEnd.LOST;
            lose("lockAtMostFor has ended before an extension succeeded");
        }
        if (isOver) {
            return CompletableFuture.completedFuture(null);
        }
        JsonObject fields = Json.held(request, Math.min(age() + end.left(), LONGEST_MINIMUM));
        fields.addProperty("lease", Math.max(Math.min(lease, end.left()), Limits.MIN_LEASE));
        if (valid > 0) {
            fields.addProperty("validFor", valid);
            fields.add("receipt", grant.get("receipt"));
        }
        renewalLimit.begin();
        renewAfter(Math.max(lease / 5, RETRY_AFTER));
        proxy = client.transport().current();
        CompletableFuture<Reply> reply = client.transport().postAsync("extend", fields, Transport.RESPONSE_TIMEOUT);
        renewal = reply;
        return reply.thenCompose(result -> renewed(result, valid > 0));
    }

    private synchronized CompletableFuture<Void> renewed(Reply reply, boolean reliesOnValidity) {
        if (isOver) {
            return CompletableFuture.completedFuture(null);
        }
        if (reply.isSuccess() && (!reliesOnValidity || validUntil.left() > 0)) {
            keptUntil = began;
            accept(reply);
            if (storedEnd != end && validUntil.left() > 0) {
                return store(end);
            }
        } else if (reply.isGone() && end.left() > 0) {
            runEnd = reply.is("revoked") ? RunEnd.REVOKED : RunEnd.LOST;
            lose(reply.failure());
        } else if (!reply.isSuccess()) {
            failure = reply;
            if (reply.restOfPause() > 0) {
                keptUntil = Moment.now().plus(reply.restOfPause() + lease);
            }
            if (reply.isUnknown()) {
                renewAfter(RETRY_AFTER);
            }
        }
        return CompletableFuture.completedFuture(null);
    }

    /** A repeated acquire keeps the key for its minimum from now on. It fails in the pause. */
    private CompletableFuture<Void> store(Moment wanted) {
        JsonObject fields = Json.held(request, wanted.left() + 1);
        fields.addProperty("wait", 0);
        if (wanted.left() < Limits.DEFAULT_LEASE) {
            fields.addProperty("lease", Math.max(Math.min(lease, wanted.left()), Limits.MIN_LEASE));
        }
        Acquisition.allowDefaultLease(fields, wanted.left());
        unclear++;
        return client.transport().postAsync("acquire", fields, Transport.RESPONSE_TIMEOUT)
                .thenAccept(reply -> stored(reply, wanted));
    }

    private synchronized void stored(Reply reply, Moment wanted) {
        unclear -= reply.isUnknown() ? 0 : 1;
        if (reply.isSuccess()) {
            storedEnd = wanted;
            lease = Math.max(lease, Json.number(Json.object(reply.body(), "config"), "lease"));
            if (validUntil.left() > 0) {
                accept(reply);
            }
        } else if (!reply.is("contended")) {
            failure = reply;
        }
    }

    private void accept(Reply reply) {
        validUntil = reply.validUntil().left() > validUntil.left() ? reply.validUntil() : validUntil;
        // A new limit also applies to the renewal that is planned.
        renewalLimit.follow(reply);
        renewAfter(renewAt.left());
    }

    /** The job may still run, so what is left of its lock stays. */
    private synchronized void lose(String reason) {
        isOver = true;
        timer.cancel(false);
        leaveClient();
        if (loss == null) {
            loss = reason;
            Warnings.log(request, "the job has outlasted its lock: " + reason);
        }
    }
}
