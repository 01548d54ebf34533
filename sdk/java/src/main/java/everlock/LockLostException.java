package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Quotes;
import everlock.internal.hold.TimeLimit;

/** The lock ended before its release, so another holder may have worked at the same time. */
public final class LockLostException extends EverlockException {
    private static final long serialVersionUID = 1L;

    private final boolean isTimeLimit;

    /** Creates the exception, for example for a mock to throw. */
    public LockLostException(String message) {
        this(message, false);
    }

    private LockLostException(String message, boolean isTimeLimit) {
        super(message);
        this.isTimeLimit = isTimeLimit;
    }

    static LockLostException of(JsonObject request, String reason) {
        String message = Quotes.key(request) + ": the lock is lost: " + reason;
        return new LockLostException(message, TimeLimit.REACHED.equals(reason));
    }

    /** Whether the lock has ended at its {@link Lock#timeLimit}, and not for another reason. */
    public boolean isTimeLimit() {
        return isTimeLimit;
    }
}
