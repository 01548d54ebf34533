package everlock.internal.hold;

import everlock.Held;
import everlock.LockLostException;
import everlock.internal.Arguments;
import java.util.List;
import java.util.Map;

/** The state behind a {@link Held}, which describes these methods. */
public interface Holding {
    long token();

    Map<String, Long> tokens();

    List<Integer> permits();

    /** The rest of the validity in milliseconds. It is 0 after a loss or the release. */
    long left();

    void setTimeLimit(long time) throws InterruptedException;

    /** The time until the limit in milliseconds, or {@link Arguments#FOREVER} without one. */
    long untilTimeLimit();

    /** A new exception with the reason if the lock is lost, and otherwise null. */
    LockLostException loss();

    void onLost(Runnable action);

    /** Tells the hooks of a loss, if they don't know of it yet. */
    default void reportLoss() {
    }

    /** For a job: sets what the release records, unless the lock is lost. */
    void setOutcome(String outcome);

    void close();
}
