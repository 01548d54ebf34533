/**
 * Warns of options that have no effect, and names the option that was probably meant.
 *
 * Unknown options are not errors, since programs may pass objects that have other properties, too.
 */
import type { JobOptions } from "./jobs.js";
import type { ListOptions, RevokeOptions } from "./listing.js";
import type { RetryOptions } from "./retry.js";
import type { AcquireOptions, ClientOptions, LockOptions, ReleaseOptions, StatusOptions } from "./types.js";
/** Each option of a type, with the names that other lock clients have for it, in lower case. */
export type Synonyms<T> = Readonly<Record<keyof T, string>>;
type Known = Readonly<Record<string, string>>;
export declare const CLIENT: Synonyms<ClientOptions>;
/** The options of each call. `lock` also stands for `withLock`. */
export declare const CALLS: {
    readonly acquire: Readonly<Record<keyof AcquireOptions, string>>;
    readonly extend: Readonly<Record<"also" | "extendBy" | "key" | "lease" | "minHold" | "permits" | "receipt" | "shared" | "signal" | "softFail" | "step" | "uuid" | "validFor", string>>;
    readonly release: Readonly<Record<keyof ReleaseOptions, string>>;
    readonly status: Readonly<Record<keyof StatusOptions, string>>;
    readonly list: Readonly<Record<keyof ListOptions, string>>;
    readonly revoke: Readonly<Record<keyof RevokeOptions, string>>;
    readonly lock: Readonly<Record<keyof LockOptions, string>>;
    readonly runJob: Readonly<Record<keyof JobOptions, string>>;
    readonly "the client": Readonly<Record<keyof ClientOptions, string>>;
    readonly retry: Readonly<Record<keyof RetryOptions, string>>;
};
/** A call that takes options. */
type Call = keyof typeof CALLS;
/** Reports the warnings of a client, those about options once. Only its constructor throws. */
export declare class Warnings {
    #private;
    constructor(onWarning: ((message: string) => unknown) | undefined);
    /** Warns of each option that the call does not take. Another package may have its own `known` options. */
    checkOptions(call: Call, options: object, known?: Known): void;
    /** Reports an event, which may happen again. */
    report(message: string): void;
}
export {};
