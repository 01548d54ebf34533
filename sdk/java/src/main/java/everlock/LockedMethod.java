package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.spring.LockedKey;
import everlock.internal.threads.Entry;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Future;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.MergedAnnotation;

/** The settings of one {@link Locked} method. The constructor checks all of them. Times are in milliseconds. */
final class LockedMethod {
    private final Method method;
    private final boolean returnsFuture;
    private final LockedKey key;
    private final long wait;
    private final long timeLimit;

    LockedMethod(Class<?> type, Method method, MergedAnnotation<Locked> annotation,
            ConfigurableListableBeanFactory factory) {
        this.method = method;
        returnsFuture = Future.class.isAssignableFrom(method.getReturnType());
        Method annotated = annotation.getSource() instanceof Method source ? source : method;
        try {
            LockedRules.check(type, method, factory);
            key = new LockedKey(annotation.getString("key"), annotated, factory);
            wait = time("waitFor", annotation, factory, 0, Arguments.FOREVER);
            timeLimit = time("timeLimit", annotation, factory, Limits.MIN_LEASE, 0);
        } catch (IllegalArgumentException e) {
            throw refusal(e.getMessage());
        }
    }

    Method method() {
        return method;
    }

    /** Only an {@code @Async} method may. */
    boolean returnsFuture() {
        return returnsFuture;
    }

    /** Takes the lock for a call with these arguments. */
    Entry enter(Everlock client, Object[] arguments) throws InterruptedException {
        Lock mutex;
        try {
            mutex = client.mutex(key.of(arguments));
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException(this + " has no usable key: " + e.getMessage(), e);
        }
        return new Entrance(mutex, Entry.Role.WRITER).enter(wait, timeLimit);
    }

    IllegalStateException refusal(String causeAndRemedy) {
        return new IllegalStateException(this + " can't take its lock: " + causeAndRemedy);
    }

    @Override
    public String toString() {
        return "@Locked " + method.getDeclaringClass().getName() + "." + method.getName();
    }

    private static long time(String attribute, MergedAnnotation<Locked> annotation,
            ConfigurableListableBeanFactory factory, long least, long byDefault) {
        String written = annotation.getString(attribute);
        if (written.isEmpty()) {
            return byDefault;
        }
        // A property may be shared with other settings of Spring. In the annotation itself, "5" is likely a mistake.
        Optional<Duration> time = Arguments.lacksUnit(written) ? Optional.empty()
                : Arguments.time(factory.resolveEmbeddedValue(written));
        Arguments.require(time.isPresent(), attribute + " is \"" + written + "\", which gives no time. Write a whole "
                + "number with the unit ms, s, m, h or d, such as \"5s\", or name a property that has one");
        return Arguments.millis(attribute, time.get(), least);
    }
}
