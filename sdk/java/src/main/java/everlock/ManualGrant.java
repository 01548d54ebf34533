package everlock;

import java.time.Duration;

/** The result of {@link ManualLocks#acquire}. */
public final class ManualGrant {
    private final String owner;
    private final long token;
    private final long validity;

    ManualGrant(String owner, long token, long validity) {
        this.owner = owner;
        this.token = token;
        this.validity = validity;
    }

    /** The id of the owner, which is new for each acquisition. Whoever knows it can extend and release the lock. */
    public String owner() {
        return owner;
    }

    /** The fencing token, which is higher for each later holder. Send it with each write to your storage. */
    public long token() {
        return token;
    }

    /** How long the lock lasts, from the return of the call. */
    public Duration validity() {
        return Duration.ofMillis(validity);
    }
}
