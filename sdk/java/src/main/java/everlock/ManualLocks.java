package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.hold.ManualCalls;
import java.time.Duration;

/**
 * The calls for a mutex that one process takes and another releases. Nothing renews such a lock, and nothing tells its
 * holder of a loss. All threads may share an instance.
 */
public final class ManualLocks {
    private static final int MAX_OWNER_BYTES = 128;

    private final Everlock client;

    ManualLocks(Everlock client) {
        this.client = client;
    }

    /** Waits for a mutex like {@link Lock#acquire()}. It then lasts for the lease. */
    public ManualGrant acquire(String name, Duration lease) throws InterruptedException {
        return calls().acquire(client.mutex(name).lease(lease).request(), Arguments.FOREVER);
    }

    /** Waits for this time, also through outages, and then throws {@link ContendedException} if the lock is busy. */
    public ManualGrant acquire(String name, Duration lease, Duration wait) throws InterruptedException {
        return calls().acquire(client.mutex(name).lease(lease).request(), Arguments.millis("wait", wait, 0));
    }

    /**
     * Makes the lock last for at least the lease from now, and returns its validity.
     *
     * @throws LockLostException if this owner does not hold the lock
     * @throws UnavailableException if no proxy confirms it within ten seconds; only the earlier validity is certain
     */
    public Duration extend(String name, String owner, Duration lease) throws InterruptedException {
        JsonObject fields = heldBy(name, owner);
        fields.addProperty("lease", Arguments.millis("lease", lease, Limits.MIN_LEASE));
        return Duration.ofMillis(calls().extend(fields));
    }

    /**
     * Frees the lock, also in a thread that is interrupted.
     *
     * @throws LockLostException if this owner does not hold the lock
     * @throws UnavailableException if no proxy confirms it within ten seconds; the lock ends with its lease unless you
     *     repeat the call
     */
    public void release(String name, String owner) {
        calls().release(heldBy(name, owner));
        client.mutex(name).noteRelease();
    }

    private JsonObject heldBy(String name, String owner) {
        var fields = new JsonObject();
        fields.addProperty("key", client.prefix().key("name", name));
        fields.addProperty("uuid", Arguments.text("owner", owner, 1, MAX_OWNER_BYTES));
        return fields;
    }

    private ManualCalls calls() {
        return client.service().manual();
    }
}
