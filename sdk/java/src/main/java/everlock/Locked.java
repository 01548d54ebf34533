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
 * <p>The lock wraps {@code @Transactional}, so the commit comes before the release. If the caller's transaction is
 * active already, the lock is released when that has completed. A lock that is lost before the commit rolls that
 * transaction back, but not one that begins inside the method. After any loss, the call throws
 * {@link LockLostException}.
 *
 * <p><b>A call on {@code this} takes no lock</b>, since it does not pass Spring's proxy. A method that can't be
 * protected, such as a private one or one that returns a future, stops the application at its start.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface Locked {
    /**
     * The name of the lock as a Spring expression, such as {@code 'account:' + #id}. A parameter is {@code #name}, or
     * {@code #p0} for the first. The value is text, and is never evaluated again.
     */
    String key();

    /**
     * How long a call waits for a busy lock before it throws {@link ContendedException}, such as {@code 0s}, {@code 5s}
     * or {@code ${shop.wait}}. The units are ms, s, m, h and d. By default, the wait has no limit.
     */
    String waitFor() default "";

    /** The {@link Lock#timeLimit}, in the form of {@link #waitFor}. By default, the lock has none. */
    String timeLimit() default "";
}
