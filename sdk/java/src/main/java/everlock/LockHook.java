package everlock;

/**
 * Gets the end of each wait and each hold, for metrics and traces. Pass it to {@link Everlock.Builder#onEvent}, or
 * declare it as a bean in Spring Boot.
 *
 * <p>It runs in the thread that uses the lock, so a slow one delays that caller, but no renewal. Whatever it throws is
 * logged. Manual locks have no events, and neither have locks that the hook takes in its thread.
 */
@FunctionalInterface
public interface LockHook {
    /** Several threads may call it at once. */
    void onEvent(LockEvent event);
}
