package everlock.internal.hold;

import com.google.gson.JsonObject;
import everlock.LockStatus;

/** Grants the locks of a client. A request comes from {@code Lock.request}. Times are in milliseconds. */
public interface Service {
    Holding acquire(JsonObject request, long wait, HoldTimes times) throws InterruptedException;

    /** Goes on after an interruption, and sets the thread's flag in the end. */
    Holding acquireUninterruptibly(JsonObject request, long wait, HoldTimes times);

    /** Tries once. The request's minimum hold is the job's lockAtMostFor. */
    JobHolding acquireJob(JsonObject request) throws InterruptedException;

    ManualCalls manual();

    LockStatus status(String name) throws InterruptedException;

    /** Whether the request of {@link #acquire} has a note in place of a uuid. */
    default boolean makesOwners() {
        return false;
    }

    /** The clock for the durations of events, in nanoseconds. */
    default long nanos() {
        return System.nanoTime();
    }

    /** Whether the client may start threads. */
    default boolean hasTimers() {
        return true;
    }

    /** Warns once of each lock that is still held. */
    void warnOfHeldLocks();

    /** Warns once of each running job whose lock would outlast this process. */
    default void warnOfRunningJobs() {
    }

    /** Waits for the releases that follow interrupted acquires. */
    default void awaitUndos() {
    }

    /** From now on, keeps connections and threads only while locks or requests need them. */
    default void closeConnections() {
    }
}
