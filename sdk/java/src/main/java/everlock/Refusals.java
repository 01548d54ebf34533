package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Quotes;
import everlock.internal.http.Reply;

/** Chooses the exception for a request that has failed. */
final class Refusals {
    private Refusals() {
    }

    static RuntimeException of(Reply reply, JsonObject request) {
        String holder = Json.text(reply.body(), "holder");
        if (reply.is("contended") && !holder.isEmpty()) {
            long leaseLeft = Json.number(reply.body(), "retryAfter");
            return ContendedException.heldBy(Json.text(request, "key"), holder, leaseLeft);
        }
        return of(reply, Quotes.key(request) + ": " + reply.failure());
    }

    static RuntimeException of(Reply reply, String message) {
        String code = reply.is("") ? "unavailable" : Json.text(reply.body(), "code");
        if (reply.is("contended") || reply.is("queue_full") || reply.is("revoked")) {
            return new ContendedException(message, code, null);
        }
        if (reply.isTransient() || reply.is("allowance_used")) {
            return new UnavailableException(message, code);
        }
        if (reply.is("invalid_request")) {
            return new IllegalArgumentException(message);
        }
        return new EverlockException(message, code);
    }
}
