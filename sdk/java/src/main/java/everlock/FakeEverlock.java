package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.names.Prefix;
import everlock.internal.names.ProcessNote;
import java.time.Duration;

/**
 * Locks in memory, for the unit tests of an application. Pass {@link #client} to the code under test.
 *
 * <p>It opens no socket and starts no thread. Its time stands still, except in {@link #advance}, and in a wait that
 * outlasts a lock with a known end. It refuses what every proxy refuses, but does not know the limits of your
 * deployment, such as the maximum lease. All threads may share an instance.
 */
public final class FakeEverlock {
    private final FakeService service = new FakeService();
    private final Everlock client;

    /** Begins with all names free. Instances share no locks. */
    public FakeEverlock() {
        this(null);
    }

    /** Its client has this {@linkplain Everlock.Builder#onEvent hook}. The durations follow the double's time. */
    public FakeEverlock(LockHook onEvent) {
        client = new Everlock(service, Prefix.NONE, ProcessNote.ON, null, onEvent);
    }

    /** The client that takes these locks. It also works in an {@link EverlockLockProvider}. */
    public Everlock client() {
        return client;
    }

    /**
     * Makes a name busy, as if another process held it, or ends that. A wait with a limit fails at once, and one
     * without a limit goes on until the name is free. Present holders keep their locks.
     */
    public void setBusy(String name, boolean isBusy) {
        service.setBusy(Arguments.text("name", name, 1, Limits.MAX_NAME_BYTES), isBusy);
    }

    /**
     * Begins or ends an outage, in which each acquire and status throws {@link UnavailableException} at once. Present
     * holders keep their locks, and can release them.
     */
    public void setUnavailable(boolean isUnavailable) {
        service.setUnavailable(isUnavailable);
    }

    /**
     * Makes all holders of a name lose their locks, and ends its minimum hold. Their {@link Held#onLost} actions run in
     * the calling thread, so they are done when this method returns.
     *
     * @throws IllegalStateException if the name is not held
     */
    public void lose(String name) {
        service.lose(Arguments.text("name", name, 1, Limits.MAX_NAME_BYTES)).forEach(Runnable::run);
    }

    /**
     * Lets time pass for minimum and maximum holds, time limits, the leases of manual locks, both times of ShedLock,
     * and waits with a limit.
     */
    public void advance(Duration time) {
        service.advance(Arguments.millis("time", time, 0)).forEach(Runnable::run);
    }
}
