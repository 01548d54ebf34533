/**
 * Sends requests to the proxies, and reads their responses.
 *
 * <p>Applications must not use this package. Any release may change it.
 */
package everlock.internal.http;
