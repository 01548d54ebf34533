/**
 * Small tools that all parts of the client use.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal;
