package everlock.internal.hold;

/** The lock of a running ShedLock job, without ShedLock's types, which are optional. Times are in milliseconds. */
public interface JobHolding {
    long token();

    /** Whether the job is known to have outlasted its lock. */
    boolean isLost();

    /** The time since the first acquire. */
    long age();

    /** Lets the lock last for this time from now. Returns false if it is lost, and throws after a refusal. */
    boolean extend(long most);

    /** Releases the lock, which stays until the job has this age. */
    void unlock(long least);
}
