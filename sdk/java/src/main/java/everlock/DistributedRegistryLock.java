package everlock;

import everlock.internal.Arguments;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.springframework.integration.support.locks.DistributedLock;

/** Adds the calls of Spring Integration 7. This class can't be loaded with version 6. */
final class DistributedRegistryLock extends RegistryLock implements DistributedLock {
    private DistributedRegistryLock(EverlockLockRegistry registry, Entrance entrance) {
        super(registry, entrance);
    }

    /** With this return type, the JVM verifies the caller without loading this class. */
    static RegistryLock of(EverlockLockRegistry registry, Entrance entrance) {
        return new DistributedRegistryLock(registry, entrance);
    }

    @Override
    public void lock(Duration timeLimit) {
        enterUninterruptibly(Arguments.FOREVER, registry.timeLimit(timeLimit));
    }

    @Override
    public boolean tryLock(Duration wait, Duration timeLimit) throws InterruptedException {
        long millis = Arguments.millis(TimeUnit.NANOSECONDS.convert(wait), TimeUnit.NANOSECONDS);
        return enter(millis, registry.timeLimit(timeLimit)) != null;
    }
}
