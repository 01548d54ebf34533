package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Limits;
import everlock.internal.Moment;
import everlock.internal.Quotes;
import everlock.internal.hold.HoldTimes;
import everlock.internal.http.Reply;
import everlock.internal.http.Transport;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;

/** Sends requests with one uuid until the lock is granted or the wait is over. Times are in milliseconds. */
final class Acquisition {
    /** The first request of a wait is short, since its response has the place in a queue. */
    private static final long FIRST_REQUEST = 1_000;
    /** Load balancers end longer requests. */
    private static final long LONGEST_REQUEST = 25_000;
    /** A wait without a limit ends if no proxy answers for this long. */
    private static final long LONGEST_SILENCE = 30_000;
    /** No deployment allows a longer lease. */
    private static final long LONGEST_LEASE = 7 * 24 * 3_600_000;
    private static final long GIVE_UP = -1;

    private final RequestService client;
    private final Transport transport;
    private final JsonObject request;
    private final long wait;
    /** The wait of a scheduled job is only for outages, so none of its requests waits for the lock. */
    private final boolean isScheduled;
    private Moment began = Moment.now();
    private Moment answered = began;
    private long next = FIRST_REQUEST;
    private long allowed = LONGEST_REQUEST;
    private int failures;
    private boolean mayHold;
    /** While the requests ask for the time limit instead of a longer lease: that lease, or 0 for the default. */
    private Long uncutLease;
    private Function<Reply, RuntimeException> refusal;

    Acquisition(RequestService client, JsonObject request, long wait) {
        this.client = client;
        this.transport = client.transport();
        this.request = request;
        this.wait = wait;
        this.isScheduled = Json.number(request, "period") > 0;
        this.refusal = reply -> Refusals.of(reply, request);
    }

    /** If the request has no lease, lets the proxy choose one of up to this time for a lock that is renewed. */
    static void allowDefaultLease(JsonObject request, long most) {
        if (!request.has("lease")) {
            request.addProperty("leaseUpTo", Math.max(Math.min(most, LONGEST_LEASE), Limits.MIN_LEASE));
        }
    }

    /** For a lock that is renewed. It asks for no lease beyond the time limit. */
    Acquisition within(HoldTimes times) {
        allowDefaultLease(request, times.hasTimeLimit() ? times.timeLimit() : times.withinMaxHold(LONGEST_LEASE, 0));
        long lease = Json.number(request, "lease");
        if (times.hasTimeLimit() && times.timeLimit() < (lease > 0 ? lease : Limits.DEFAULT_LEASE)) {
            uncutLease = lease;
            request.addProperty("lease", times.timeLimit());
        }
        return this;
    }

    /** Replaces the exception for the reply that ends the wait. */
    Acquisition failingWith(Function<Reply, RuntimeException> own) {
        refusal = own;
        return this;
    }

    /** Returns the grant, and adds its lease to the request. After a failure, it releases what it may have taken. */
    Reply run() throws InterruptedException {
        try {
            return ask();
        } catch (InterruptedException | RuntimeException e) {
            undo();
            throw e;
        }
    }

    /** After an interruption, it goes on with the same uuid and place, and sets the thread's flag in the end. */
    Reply runUninterruptibly() {
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return ask();
                } catch (InterruptedException e) {
                    interrupted = true;
                }
            }
        } catch (RuntimeException e) {
            undo();
            throw e;
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private void undo() {
        if (mayHold) {
            client.releases().undo(request);
        }
    }

    private Reply ask() throws InterruptedException {
        while (!Thread.interrupted()) {
            long left = left();
            long asked = isScheduled ? 0 : Math.min(left, Math.min(next, allowed));
            boolean isLast = isScheduled || asked == left;
            Reply reply = send(asked, isLast);
            if (reply.isSuccess()) {
                JsonObject config = Json.object(reply.body(), "config");
                if (isScheduled && !config.has("period")) {
                    throw new EverlockException(Quotes.key(request) + ": the proxy does not know periods: upgrade it",
                            "unsupported");
                }
                if (!request.has("lease")) {
                    request.addProperty("lease", Json.number(config, "lease"));
                }
                if (reply.validUntil().left() > Json.number(request, "lease") / 4) {
                    if (uncutLease != null) {
                        request.addProperty("lease", uncutLease > 0 ? uncutLease : Limits.DEFAULT_LEASE);
                    }
                    if (isScheduled) {
                        request.addProperty("minHold", Json.number(config, "minHold"));
                    }
                    return reply;
                }
                // A repetition renews the lease.
                String time = uncutLease == null ? "lease" : "time limit";
                reply = Reply.unknown(0, "the response took most of the " + time + ": choose a longer one");
            }
            if (uncutLease != null && uncutLease == 0 && reply.maxLease() > 0) {
                // The proxy's default is the maximum lease, which ends before the limit.
                uncutLease = null;
                request.remove("lease");
                continue;
            }
            long pause = pauseAfter(reply, asked, isLast);
            if (reply.body().has("askAgainIn")) {
                standBy(reply.body());
                continue;
            }
            if (pause == GIVE_UP) {
                throw refusal.apply(reply);
            }
            Thread.sleep(Math.min(pause + ThreadLocalRandom.current().nextLong(pause / 2 + 1), left()));
        }
        throw new InterruptedException();
    }

    /** The run that is going may fail. The wait begins anew with the next request. */
    private void standBy(JsonObject refused) throws InterruptedException {
        request.addProperty("standby", Json.flag(refused, "standby"));
        Thread.sleep(Math.max(Json.number(refused, "askAgainIn"), Limits.MIN_LEASE));
        began = Moment.now();
    }

    private long left() {
        return Math.max(wait - began.elapsed(), 0);
    }

    private Reply send(long asked, boolean isLast) throws InterruptedException {
        request.addProperty("wait", asked);
        String keep = request.has("fifo") ? "keepPlace" : "keepPrecedence";
        request.remove(keep);
        if (!isLast) {
            request.addProperty(keep, true);
        }
        Moment sent = Moment.now();
        boolean before = mayHold;
        mayHold = true;
        Reply reply = transport.post("acquire", request, Math.max(timeout(asked), 1));
        mayHold = before || reply.isSuccess() || reply.isUnknown();
        for (String field : List.of("place", "precedence")) {
            if (reply.body().has(field)) {
                request.add(field, reply.body().get(field));
            }
        }
        // One broken connection may be the crash of a proxy.
        if (reply.isCut(sent, asked) && (reply.status() == 504 || failures > 0)) {
            allowed = sent.elapsed() / 2;
        }
        return reply;
    }

    /** The proxies share one timeout after the end of the wait. */
    private long timeout(long asked) {
        long spare = wait - began.elapsed() - asked + Transport.RESPONSE_TIMEOUT;
        return asked + Math.min(spare / Math.max(transport.proxies() - failures, 1), Transport.RESPONSE_TIMEOUT);
    }

    private long pauseAfter(Reply reply, long asked, boolean isLast) {
        if (!reply.is("") || failures == 0) {
            answered = Moment.now();
        }
        if (reply.is("contended")) {
            if (next == FIRST_REQUEST && asked > 0) {
                client.holders().warnIfNested(request, Thread.currentThread());
            }
            failures = 0;
            next = LONGEST_REQUEST;
            return isLast ? GIVE_UP : 0;
        }
        if (reply.is("invalid_request") && reply.body().has("maxWait")) {
            allowed = Json.number(reply.body(), "maxWait");
            return allowed < Limits.MIN_LEASE || allowed >= asked ? GIVE_UP : 0;
        }
        if (reply.is("queue_full") || reply.isThrottled()) {
            if (reply.is("") && failures + 1 < transport.proxies()) {
                failures++;
                return 0;
            }
            answered = Moment.now();
            long pause = Math.max(reply.retryAfter(), 1_000);
            return pause < left() || reply.is("queue_full") && left() > 0 ? pause : GIVE_UP;
        }
        if (!reply.isTransient() || timeout(0) < Limits.MIN_LEASE) {
            return GIVE_UP;
        }
        // Each proxy gets a request, also after the wait, and one gets a second: its connection may have been stale.
        if (++failures <= transport.proxies()) {
            return 0;
        }
        boolean isOtherServer = reply.is("") && reply.status() != 0 && reply.status() < 500 && reply.status() != 408;
        boolean isSilent = wait == Arguments.FOREVER && answered.elapsed() > LONGEST_SILENCE;
        return left() == 0 || isOtherServer || isSilent ? GIVE_UP : Math.min(failures * 50L, 600);
    }
}
