import type { ErrorCode, EverlockError } from "./errors.js";
import type { RetryOptions } from "./retry.js";
import type { Fetch } from "./transport.js";
export interface ClientOptions {
    readonly endpoint: string;
    readonly apiKey?: string | undefined;
    readonly prefix?: string | undefined;
    readonly fetch?: Fetch | undefined;
    readonly headers?: Headers | Readonly<Record<string, string>> | undefined;
    readonly timeoutMs?: number | undefined;
    readonly retry?: RetryOptions | false | undefined;
    readonly onReleaseFailure?: ((error: EverlockError) => void) | undefined;
}
export interface Abortable {
    readonly signal?: AbortSignal | undefined;
}
export interface AcquireOptions extends Abortable {
    readonly key: string;
    readonly lease?: number | undefined;
    readonly wait?: number | undefined;
    readonly retryAttempts?: number | undefined;
    readonly retryDelay?: number | undefined;
    readonly retryJitter?: number | undefined;
    readonly uuid?: string | undefined;
    readonly note?: string | undefined;
    readonly softFail?: boolean | undefined;
    readonly fifo?: boolean | undefined;
    readonly also?: readonly string[] | undefined;
    readonly permits?: number | undefined;
    readonly shared?: boolean | undefined;
    readonly exclusive?: boolean | undefined;
}
export interface HeldLock {
    readonly key: string;
    readonly uuid: string;
    readonly also?: readonly string[] | undefined;
    readonly permits?: number | undefined;
    readonly shared?: boolean | undefined;
}
export interface ReleaseOptions extends Abortable, HeldLock {
    readonly softFail?: boolean | undefined;
}
export type ExtendOptions = ReleaseOptions & ({
    readonly lease: number;
    readonly extendBy?: undefined;
} | {
    readonly extendBy: number;
    readonly lease?: number | undefined;
});
export interface StatusOptions extends Abortable {
    readonly key: string;
}
export interface LockOptions extends AcquireOptions {
    readonly minHold?: number | undefined;
    readonly renew?: boolean | undefined;
}
export interface AcquireConfig {
    readonly key: string;
    readonly also?: readonly string[];
    readonly permits?: number;
    readonly exclusive?: boolean;
    readonly uuid: string;
    readonly lease: number;
    readonly wait?: number;
    readonly retryAttempts?: number;
    readonly retryDelay: number;
    readonly retryJitter: number;
    readonly fifo: boolean;
}
export interface Acquired {
    readonly acquired: true;
    readonly message: null;
    readonly config: AcquireConfig;
    readonly lockAcquisitionAttempts: number;
    readonly fencingToken: number;
    readonly fencingTokens?: Readonly<Record<string, number>>;
    readonly permit?: number;
    readonly validity: number;
}
export interface Failure {
    readonly code: ErrorCode;
    readonly message: string;
    readonly retryAfter?: number;
}
export interface NotAcquired extends Failure {
    readonly acquired: false;
    readonly config?: AcquireConfig;
    readonly lockAcquisitionAttempts?: number;
    readonly position?: number;
}
export type AcquireResponse = Acquired | NotAcquired;
export interface Extended {
    readonly extended: true;
    readonly message: null;
    readonly validity: number;
}
export interface NotExtended extends Failure {
    readonly extended: false;
}
export type ExtendResponse = Extended | NotExtended;
export interface Released {
    readonly released: true;
    readonly message: null;
}
export interface NotReleased extends Failure {
    readonly released: false;
}
export type ReleaseResponse = Released | NotReleased;
export interface StatusResponse {
    readonly locked: boolean;
    readonly note: string | null;
    readonly heldFor: number | null;
    readonly remaining: number | null;
    readonly queueLength: number;
    readonly permitsHeld: number;
}
