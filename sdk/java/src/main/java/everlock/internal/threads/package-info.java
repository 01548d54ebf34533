/**
 * Remembers which thread has a reentrant lock, and how often.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal.threads;
