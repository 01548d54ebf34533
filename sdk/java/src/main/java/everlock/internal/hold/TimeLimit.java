package everlock.internal.hold;

import com.google.gson.JsonObject;
import everlock.internal.Moment;
import everlock.internal.Quotes;
import everlock.internal.http.Reply;
import java.util.ArrayList;
import java.util.List;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;

/**
 * The time limit of a held lock, and the calls that wait for the servers to confirm its moves.
 *
 * <p>Times are in milliseconds. The owner of an instance synchronises the calls.
 */
public final class TimeLimit {
    /** The reason of a loss. */
    public static final String REACHED = "it has reached its time limit";

    private final List<Waiter> waiters = new ArrayList<>();
    private Moment end;
    /** The latest limit up to which the servers have confirmed a lease, or null. */
    private Moment covered;
    /** Only a renewal that began after a move confirms it. */
    private long moves;

    /** What one renewal asks for. {@code covers} is the limit if the lease reaches it, and otherwise null. */
    public record Plan(long lease, Moment covers, long moves) {
    }

    /** The grant covers a limit that is no longer than the lease. */
    public TimeLimit(Moment end, boolean isCovered) {
        this.end = end;
        this.covered = isCovered ? end : null;
    }

    /** The message for a move that no renewal has confirmed. */
    public static String unconfirmed(JsonObject request, String why) {
        return Quotes.key(request) + ": the time limit has moved, but no renewal has confirmed it yet: " + why;
    }

    /** The result is a success, or the last of so many failures. */
    public CompletableFuture<Reply> move(long time, int tries) {
        end = Moment.now().plus(time);
        var waiter = new Waiter(++moves, tries);
        waiters.add(waiter);
        return waiter.result;
    }

    /** The time until the limit, or 0. */
    public long left() {
        return end.left();
    }

    /** Ends all waits with this reply. */
    public void endWaits(Reply reply) {
        waiters.forEach(waiter -> waiter.result.complete(reply));
        waiters.clear();
    }

    /** Answers the calls that this renewal confirms, or for which it was the last try. */
    public void follow(Plan plan, Reply reply) {
        if (reply.isSuccess() && plan.covers != null && (covered == null || covered.isBefore(plan.covers))) {
            covered = plan.covers;
        }
        for (Waiter waiter : waiters) {
            if (waiter.move <= plan.moves && (!reply.isUnknown() || --waiter.triesLeft == 0)) {
                waiter.result.complete(reply);
            }
        }
    }

    public boolean isAwaited() {
        waiters.removeIf(waiter -> waiter.result.isDone());
        return !waiters.isEmpty();
    }

    /**
     * Shortens the lease of a renewal to the limit. The reserve for clock drift is at least the proxy's default, since
     * a response about a longer lease does not show it.
     */
    public Plan plan(long lease, long left, long reserve) {
        long rest = -end.elapsed();
        long cut = Schedule.cutLease(lease, left, rest, Math.max(reserve, left / 100 + 2));
        return new Plan(cut, rest <= lease ? end : null, moves);
    }

    public boolean isTooNear(long left) {
        return !isAwaited() && Schedule.isTooNear(left, -end.elapsed());
    }

    public OptionalLong releaseAfter(long lease, long left) {
        return Schedule.releaseAfter(lease, left, -end.elapsed());
    }

    /** The part of a validity that lies within the limit. */
    public Moment cap(Moment validUntil) {
        return end.isBefore(validUntil) ? validUntil.back(validUntil.nanos() - end.nanos()) : validUntil;
    }

    /** Whether a validity with this end lacks nothing but the reserve for clock drift. */
    public boolean isReachedAt(Moment validUntil) {
        return covered != null && !covered.isBefore(end) || !validUntil.isBefore(end);
    }

    private static final class Waiter {
        private final CompletableFuture<Reply> result = new CompletableFuture<>();
        private final long move;
        private int triesLeft;

        Waiter(long move, int tries) {
            this.move = move;
            this.triesLeft = tries;
        }
    }
}
