/**
 * Reaches Redis without a proxy, through the library in the jar everlock-native. Its classes are public only for the
 * other packages of this jar, and any release may change them.
 */
package everlock.internal.direct;
