package everlock;

/** A point in time on both clocks, since the monotonic one stops while the machine is suspended. */
record Moment(long nanos, long wallMillis) {
    static Moment now() {
        return new Moment(System.nanoTime(), System.currentTimeMillis());
    }

    Moment plus(long millis) {
        return new Moment(nanos + millis * 1_000_000, wallMillis + millis);
    }

    Moment back(long byNanos) {
        return new Moment(nanos - byNanos, wallMillis - byNanos / 1_000_000);
    }

    /** Compares by the monotonic clock. */
    boolean isBefore(Moment other) {
        return nanos - other.nanos < 0;
    }

    /** The milliseconds until then by the clock that is further on, or 0. */
    long left() {
        return Math.max(Math.min(-elapsed(), wallMillis - System.currentTimeMillis()), 0);
    }

    /** The milliseconds since then, by the monotonic clock. */
    long elapsed() {
        return (System.nanoTime() - nanos) / 1_000_000;
    }
}
