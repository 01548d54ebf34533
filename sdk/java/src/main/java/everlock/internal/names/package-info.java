/**
 * The prefix of the names of locks, and the note of their owner.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal.names;
