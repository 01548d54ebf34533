/**
 * Spring Boot's properties, the keys of {@code @Locked}, transactions and meters.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal.spring;
