package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.Quotes;
import everlock.internal.hold.Holding;
import everlock.internal.threads.Entry;
import java.time.Duration;
import java.util.Optional;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.util.ClassUtils;

/**
 * A {@code LockRegistry} for Spring Integration 6.5 and 7. Its locks are reentrant, and share their counts with
 * {@link Everlock#getLock}. With version 7, each is a {@code DistributedLock}, whose time to live is a time limit.
 *
 * <p>The interfaces are raw types here, since only version 7 gives them a type parameter.
 */
@SuppressWarnings("rawtypes")
public final class EverlockLockRegistry implements RenewableLockRegistry, ExpirableLockRegistry {
    private static final boolean HAS_DISTRIBUTED_LOCK = ClassUtils.isPresent(
            "org.springframework.integration.support.locks.DistributedLock",
            EverlockLockRegistry.class.getClassLoader());

    private final Everlock client;
    private final String registryKey;
    /** In milliseconds, and 0 for none. */
    private final long timeLimit;
    private volatile boolean ignoresLimits;

    /** The lock for a key has the name {@code registryKey:key}, and is renewed until it is unlocked. */
    public EverlockLockRegistry(Everlock client, String registryKey) {
        this(client, registryKey, 0);
    }

    /** Each lock ends after the {@link Lock#timeLimit}, unless {@link #renewLock} or a nested attempt moves that. */
    public EverlockLockRegistry(Everlock client, String registryKey, Duration timeLimit) {
        this(client, registryKey, Arguments.millis("timeLimit", timeLimit, Limits.MIN_LEASE));
    }

    private EverlockLockRegistry(Everlock client, String registryKey, long timeLimit) {
        Arguments.require(client != null, "client must not be null");
        this.client = client;
        this.registryKey = Arguments.text("registryKey", registryKey, 1, Limits.MAX_NAME_BYTES - 2);
        this.timeLimit = timeLimit;
    }

    /** The key must be a string. Each call returns a new object, and all for one key are the same lock. */
    @Override
    public java.util.concurrent.locks.Lock obtain(Object lockKey) {
        var entrance = new Entrance(mutex(lockKey), Entry.Role.WRITER);
        return HAS_DISTRIBUTED_LOCK ? DistributedRegistryLock.of(this, entrance) : new RegistryLock(this, entrance);
    }

    /**
     * Moves the lock's time limit to the registry's from now. If the registry has none, it only checks that the lock is
     * held. Any thread may call it.
     *
     * @throws IllegalStateException if no thread of this client holds the lock
     * @throws CannotAcquireLockException if no renewal has confirmed the new limit yet. The lock is still held
     */
    @Override
    public void renewLock(Object lockKey) {
        renew(lockKey, timeLimit());
    }

    /** Like {@link #renewLock(Object)}, with this time limit. */
    @Override
    public void renewLock(Object lockKey, Duration timeLimit) {
        renew(lockKey, timeLimit(timeLimit));
    }

    /** As in Spring's registries, later locks are then renewed until they are unlocked. The scheduler is not used. */
    @Override
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        Arguments.require(scheduler != null, "scheduler must not be null");
        ignoresLimits = true;
    }

    /** Has nothing to do, since the registry keeps no unused locks. */
    @Override
    public void expireUnusedOlderThan(long age) {
    }

    long timeLimit() {
        return ignoresLimits ? 0 : timeLimit;
    }

    long timeLimit(Duration asked) {
        long millis = Arguments.millis("timeLimit", asked, Limits.MIN_LEASE);
        return ignoresLimits ? 0 : millis;
    }

    private Lock mutex(Object lockKey) {
        Arguments.require(lockKey instanceof String, "lockKey must be a String: convert it to one that is the same in "
                + "each process");
        return client.mutex(registryKey + ":" + lockKey);
    }

    private void renew(Object lockKey, long time) {
        Lock mutex = mutex(lockKey);
        String failure = Quotes.escape(mutex.keys())
                + ": the lock can't be renewed, since this client does not hold it";
        Optional<Entry> entry = client.entries().held(mutex.keys(), Entry.Role.WRITER);
        Holding holding = entry.orElseThrow(() -> new IllegalStateException(failure)).tenure().holding();
        try {
            if (time > 0) {
                holding.setTimeLimit(time);
            }
        } catch (LockLostException e) {
            throw new IllegalStateException(failure, e);
        } catch (EverlockException e) {
            throw new CannotAcquireLockException(e.getMessage(), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new CannotAcquireLockException(
                    Quotes.escape(mutex.keys()) + ": the wait for the renewal is interrupted", e);
        }
    }
}
