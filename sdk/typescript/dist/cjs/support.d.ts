/**
 * Checks that a server has granted the lock that was asked for.
 *
 * Servers ignore fields that they don't know. Evermind's own servers grant a plain lock on one key, whatever the
 * options.
 */
import { UnexpectedResponseError } from "./errors.js";
import type { AcquireOptions, Acquired } from "./types.js";
/**
 * The `take` to send. No field of a response shows a conversion. But all servers that know conversions also know
 * `take`, and return it.
 */
export declare function takeOf(options: AcquireOptions): number | undefined;
/** The first option that has had no effect on a grant. */
export declare function ignoredOption(options: AcquireOptions, { config }: Acquired): string | undefined;
/** The error for such an option. */
export declare function unsupported(option: string, isReleased: boolean): UnexpectedResponseError;
