package everlock.internal.hold;

import everlock.internal.Limits;
import java.util.OptionalLong;

/**
 * When a lock is renewed, and what its time limit means for its leases. All clients follow the same rules:
 * testing/scenarios/renewals.json has their cases.
 *
 * <p>It reads no clock. Times are in milliseconds. {@code left} is the rest of the validity, {@code took} the time
 * since the last request began, and {@code within} the longest time between the starts of two renewals that the proxy
 * allows. {@code untilLimit} is negative after the limit.
 */
public final class Schedule {
    /** A renewal that a caller waits for is slow after this time, so that other proxies get a turn. */
    public static final long AWAITED_SLOW = 3_000;
    /** The shortest time between two renewals. */
    private static final long MIN_PAUSE = 5;
    /** The longest pause after a failure. With it, one failure leaves enough validity for an outage. */
    private static final long MAX_RETRY = 1_500;
    /** The shortest time after which a renewal is slow. */
    private static final long MIN_SLOW = 50;

    private Schedule() {
    }

    /** The time until the next renewal, as in the following methods. */
    public static long afterSuccess(long lease, long left, long took, long within) {
        return Math.max(Math.min(Math.min(left + took, lease) / 3, within) - took, MIN_PAUSE);
    }

    /** Further renewals gain no time. They notice a revocation, and store the lock again after a restart. */
    public static long atLimit(long lease, long took, long within) {
        return Math.max(Math.min(lease / 3, within) - took, MIN_PAUSE);
    }

    /** Several attempts must fit into a short pause. */
    public static long afterFailure(long left, long took, long within) {
        return Math.max(Math.min(Math.min(left / 4, MAX_RETRY), within / 2 - took), MIN_PAUSE);
    }

    /** For a renewal that begins now, and gets no response. */
    public static long inSilence(long left, long within, boolean isAwaited) {
        long slow = Math.min(Math.max(left / 3, MIN_SLOW), within);
        return isAwaited ? Math.min(slow, AWAITED_SLOW) : slow;
    }

    /**
     * Shortens a lease to the limit. It still covers the validity and its reserve for clock drift, since a server that
     * has lost the lock stores it again for this lease.
     */
    public static long cutLease(long lease, long left, long untilLimit, long reserve) {
        return Math.min(Math.max(Math.max(untilLimit, left + reserve), Limits.MIN_LEASE), lease);
    }

    /** Whether the shortest lease would outlast both the limit and the validity. */
    public static boolean isTooNear(long left, long untilLimit) {
        return Math.max(untilLimit, left) < Limits.MIN_LEASE;
    }

    /**
     * The time until a lost lock is released: a request that the servers have executed late keeps it beyond its limit.
     * It is empty if no lease reaches the limit.
     */
    public static OptionalLong releaseAfter(long lease, long left, long untilLimit) {
        return untilLimit > lease ? OptionalLong.empty() : OptionalLong.of(Math.max(untilLimit, left));
    }
}
