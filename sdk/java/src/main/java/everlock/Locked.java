package everlock;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a method of a Spring bean under the lock that {@link Everlock#getLock} returns for the key. Spring Boot turns it
 * on by itself. Without Spring Boot, import {@link LockedSupport}.
 *
 * <p>The lock wraps {@code @Transactional}, so the commit comes before the release. If the method takes part in its
 * caller's transaction, the lock is released when that has completed. A transaction that reaches its commit after a
 * loss is rolled back, also one that begins inside the method. After any loss, the call throws
 * {@link LockLostException}. With {@code @Async}, the thread that runs the method takes the lock.
 *
 * <p><b>A call on {@code this} takes no lock</b>, since it does not pass Spring's proxy. A method that can't be
 * protected, such as a private one, stops the application at its start.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface Locked {
    /**
     * The name of the lock as a Spring expression, such as {@code 'account:' + #id}. A parameter is {@code #name}, or
     * {@code #p0} for the first. The value is text, and is never evaluated again. A collection, an array and an
     * object whose text does not follow from its value are refused. For several names, use {@link Everlock#mutex}.
     */
    String key();

    /**
     * How long a call waits for a busy lock before it throws {@link ContendedException}, such as {@code 0s}, {@code 5s}
     * or {@code ${shop.wait}}. The units are ms, s, m, h and d. A property may have any form that Spring Boot reads as
     * a duration. By default, the wait has no limit.
     */
    String waitFor() default "";

    /** The {@link Lock#timeLimit}, in the form of {@link #waitFor}. By default, the lock has none. */
    String timeLimit() default "";
}
