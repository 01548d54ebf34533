package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Quotes;
import everlock.internal.Warnings;
import everlock.internal.hold.ManualCalls;
import everlock.internal.http.Releases;
import everlock.internal.http.Reply;
import java.util.concurrent.atomic.AtomicBoolean;

/** Sends the requests of {@link ManualLocks}. */
final class ManualRequests implements ManualCalls {
    private final RequestService client;
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    ManualRequests(RequestService client) {
        this.client = client;
    }

    @Override
    public ManualGrant acquire(JsonObject request, long wait) throws InterruptedException {
        Reply grant = new Acquisition(client, request, wait).failingWith(reply -> refusalOf(request, reply)).run();
        warnOfShortPause(request, grant);
        long token = Json.number(grant.body(), "fencingToken");
        return new ManualGrant(Json.text(request, "uuid"), token, grant.validUntil().left());
    }

    @Override
    public long extend(JsonObject fields) throws InterruptedException {
        Reply reply = client.askEach("extend", fields);
        requireSuccess(fields, reply);
        warnOfShortPause(fields, reply);
        long validity = reply.validUntil().left();
        if (validity == 0) {
            throw new UnavailableException(
                    Quotes.key(fields) + ": the response took longer than the lease: choose a longer one");
        }
        return validity;
    }

    @Override
    public void release(JsonObject fields) {
        requireSuccess(fields, client.releases().send(fields, Releases.WITHIN));
    }

    private static void requireSuccess(JsonObject fields, Reply reply) {
        if (reply.isGone()) {
            throw LockLostException.of(fields, reply.failure());
        }
        if (!reply.isSuccess()) {
            throw refusalOf(fields, reply);
        }
    }

    /** The proxy answers a lease above the maximum with the advice that leases are renewed. */
    private static RuntimeException refusalOf(JsonObject fields, Reply reply) {
        if (reply.maxLease() == 0) {
            return Refusals.of(reply, fields);
        }
        return new IllegalArgumentException(Quotes.key(fields) + ": the lease is " + Json.number(fields, "lease")
                + " ms, but the maximum lease is " + reply.maxLease()
                + " ms; nothing renews a manual lock, so ask for less, and call extend in time");
    }

    private void warnOfShortPause(JsonObject fields, Reply success) {
        if (Json.number(success.body(), "renewWithin") > 0 && !hasWarned.getAndSet(true)) {
            Warnings.log(fields, "the server has a short pause, and nothing renews a manual lock. If the server loses "
                    + "its data, the lock can get a second holder. Remove pause from the server's URL, or use a lock "
                    + "that is renewed");
        }
    }
}
