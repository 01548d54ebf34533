package everlock.internal.hold;

import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.http.Reply;

/**
 * Limits the time between the starts of two renewals to the proxy's {@code renewWithin}. A node with a short pause
 * grants a forgotten lock again unless its holder renews it in that pause.
 *
 * <p>Times are in milliseconds. The owner of an instance synchronises the calls.
 */
public final class RenewalLimit {
    /** A lower value would keep the client busy. No proxy sends one. */
    private static final long SHORTEST = 100;

    private long within = Long.MAX_VALUE;
    /** The start of the last renewal, or else the grant. */
    private Moment began = Moment.now();

    /** Takes the limit of a successful response, or lifts it if the response has none. */
    public void follow(Reply success) {
        long stated = Json.number(success.body(), "renewWithin");
        within = stated > 0 ? Math.max(stated, SHORTEST) : Long.MAX_VALUE;
    }

    /** Takes the limit of a successful response only if it is lower. */
    public void tighten(Reply success) {
        long before = within;
        follow(success);
        within = Math.min(within, before);
    }

    /** Notes the start of a renewal. */
    public void begin() {
        began = Moment.now();
    }

    /** The time until the next renewal must begin. */
    public long left() {
        return Math.max(within - began.elapsed(), 0);
    }

    /** The longest time between the starts of two renewals. */
    public long within() {
        return within;
    }
}
