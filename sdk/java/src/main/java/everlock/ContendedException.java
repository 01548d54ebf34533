package everlock;

import everlock.internal.Quotes;
import java.util.Optional;

/** Others held the lock until the wait ended. */
public final class ContendedException extends EverlockException {
    private static final long serialVersionUID = 1L;

    private final String holder;

    /** Creates the exception, for example for a mock to throw. */
    public ContendedException(String message) {
        this(message, "contended", null);
    }

    ContendedException(String message, String code, String holder) {
        super(message, code);
        this.holder = holder;
    }

    /** The rest of the lease is in milliseconds, and 0 if it is unknown. */
    static ContendedException heldBy(String key, String holder, long leaseLeft) {
        String lease = ": its lease ends in " + leaseLeft + " ms at the latest, unless it is renewed";
        return new ContendedException(Quotes.around(key) + ": the lock is held by " + Quotes.around(holder)
                + (leaseLeft > 0 ? lease : "") + " (contended)", "contended", holder);
    }

    /**
     * The {@link Lock#note} of the holder, or of one owner of a full semaphore, if it is known. Another program may
     * have put any text there, so escape it in a log. The message does so.
     */
    public Optional<String> holder() {
        return Optional.ofNullable(holder);
    }
}
