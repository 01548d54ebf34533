/**
 * What a service grants, and when a held lock is renewed and ends.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal.hold;
