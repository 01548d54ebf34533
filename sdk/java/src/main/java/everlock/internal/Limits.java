package everlock.internal;

/** The bounds and defaults of the HTTP API. Times are in milliseconds. */
public final class Limits {
    /** The lease of a request that names none, unless the proxy raises it. */
    public static final long DEFAULT_LEASE = 10_000;
    public static final long MIN_LEASE = 10;
    public static final int MAX_PERMITS = 10_000;
    public static final int MAX_NAME_BYTES = 512;
    public static final int MAX_NOTE_BYTES = 91;

    private Limits() {
    }
}
