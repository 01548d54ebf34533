package everlock.internal.http;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import everlock.internal.Json;
import everlock.internal.Moment;
import java.net.http.HttpResponse;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The outcome of one request.
 *
 * @param status 0 without a response
 * @param body empty unless it is the API's
 * @param failure null only after a success
 * @param retryAfter in milliseconds
 * @param grantedAt when the proxy has answered, or when the response arrived if a load balancer has removed that time
 */
public record Reply(int status, JsonObject body, String failure, long retryAfter, Moment validUntil, Moment grantedAt) {
    /** Stands for a release whose response was lost. */
    static final Reply RELEASED = new Reply(200, new JsonObject(), null, 0, null, null);

    /** A proxy of 0.10.0 has the maximum lease only in its message. */
    private static final Pattern MAX_LEASE =
            Pattern.compile("lease is \\d+: it takes a whole number from \\d+ to (\\d{2,9})\\b");
    private static final Pattern HANDLED = Pattern.compile("(?:^|,)\\s*everlock;dur=(\\d{1,9})\\s*(?:,|$)");
    private static final Pattern DIGITS = Pattern.compile("^(\\d{1,9})$");
    private static final Set<String> GONE = Set.of("not_held", "held_by_another", "not_a_lock", "revoked");

    public static Reply unknown(int status, String failure) {
        return new Reply(status, new JsonObject(), failure, 0, null, null);
    }

    static Reply read(String operation, String uuid, Moment sent, HttpResponse.ResponseInfo response, String text) {
        JsonObject body = Json.parse(text);
        int status = response.statusCode();
        if (status == 200 && confirms(body, operation, uuid)) {
            if (!body.has("validity")) {
                return new Reply(status, body, null, 0, null, null);
            }
            // How long the response was under way is unknown, so its arrival does not count.
            long handled = number(response, "Server-Timing", HANDLED);
            Moment answered = sent.plus(Math.min(Math.max(handled, 0), sent.elapsed()));
            Moment validUntil = answered.plus(Json.number(body, "validity"));
            return new Reply(status, body, null, 0, validUntil, handled < 0 ? Moment.now() : answered);
        }
        long retryAfter = 1_000 * Math.max(number(response, "Retry-After", DIGITS), 0);
        if (status < 400 || Json.text(body, "code").isEmpty()) {
            String failure = "the server answers with status " + status + ", but not as everlock: check urls";
            return new Reply(status, new JsonObject(), failure, retryAfter, null, null);
        }
        String failure = Json.text(body, "message") + " (" + Json.text(body, "code") + ")";
        return new Reply(status, body, failure, retryAfter, null, null);
    }

    /** Whether the body says that this very request has succeeded. */
    private static boolean confirms(JsonObject body, String operation, String uuid) {
        return switch (operation) {
            case "acquire" -> Json.flag(body, "acquired") && body.has("validity")
                    && Json.number(body, "fencingToken") > 0
                    && uuid.equals(Json.text(Json.object(body, "config"), "uuid"));
            case "extend" -> Json.flag(body, "extended") && body.has("validity");
            case "status" -> body.get("locked") instanceof JsonPrimitive locked && locked.isBoolean();
            default -> Json.flag(body, "released");
        };
    }

    /** Returns -1 if the header lacks the number. */
    private static long number(HttpResponse.ResponseInfo response, String header, Pattern pattern) {
        Matcher found = pattern.matcher(String.join(",", response.headers().allValues(header)));
        return found.find() ? Long.parseLong(found.group(1)) : -1;
    }

    public boolean isSuccess() {
        return failure == null;
    }

    public boolean is(String code) {
        return code.equals(Json.text(body, "code"));
    }

    /** Whether a request that failed may still take effect. */
    public boolean isUnknown() {
        return !isSuccess() && (is("") || status >= 500);
    }

    public boolean isTransient() {
        return isUnknown() || isThrottled() || status == 408;
    }

    public boolean isThrottled() {
        return status == 429 && !is("allowance_used");
    }

    /** Whether a request has waited, and has ended early without an answer, as at the timeout of a gateway. */
    public boolean isCut(Moment sent, long wait) {
        return !isSuccess() && (is("") || status == 504) && 1_000 <= sent.elapsed() && sent.elapsed() < wait;
    }

    /** The rest of the nodes' pause in milliseconds, or 0. In any other outage, Retry-After is one second. */
    public long restOfPause() {
        return is("unavailable") && retryAfter > 1_000 ? retryAfter : 0;
    }

    /** The maximum lease if the proxy has refused a longer one, or else 0. */
    public long maxLease() {
        if (!is("invalid_request")) {
            return 0;
        }
        if (body.has("maxLease")) {
            return Json.number(body, "maxLease");
        }
        Matcher found = MAX_LEASE.matcher(Json.text(body, "message"));
        return found.lookingAt() ? Long.parseLong(found.group(1)) : 0;
    }

    public boolean isGone() {
        return GONE.contains(Json.text(body, "code"));
    }
}
