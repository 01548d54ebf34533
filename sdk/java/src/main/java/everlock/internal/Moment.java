package everlock.internal;

/** A point in time on both clocks, since the monotonic one stops while the machine is suspended. */
public record Moment(long nanos, long wallMillis) {
    public static Moment now() {
        return new Moment(System.nanoTime(), System.currentTimeMillis());
    }

    public Moment plus(long millis) {
        return new Moment(nanos + millis * 1_000_000, wallMillis + millis);
    }

    public Moment back(long byNanos) {
        return new Moment(nanos - byNanos, wallMillis - byNanos / 1_000_000);
    }

    /** Compares by the monotonic clock. */
    public boolean isBefore(Moment other) {
        return nanos - other.nanos < 0;
    }

    /** The milliseconds until then by the clock that is further on, or 0. */
    public long left() {
        return Math.max(Math.min(-elapsed(), wallMillis - System.currentTimeMillis()), 0);
    }

    /** The milliseconds since then, by the monotonic clock. */
    public long elapsed() {
        return (System.nanoTime() - nanos) / 1_000_000;
    }
}
