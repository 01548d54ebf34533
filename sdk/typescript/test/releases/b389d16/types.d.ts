import type { RetryOptions } from "./retry.js";
import type { components } from "./schema.js";
import type { EverlockError } from "./errors.js";
import type { Fetch } from "./transport.js";
type Schemas = components["schemas"];
export interface ClientOptions {
    readonly endpoint: string;
    readonly apiKey?: string | undefined;
    readonly prefix?: string | undefined;
    readonly fetch?: Fetch | undefined;
    readonly headers?: HeadersInit | undefined;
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
    readonly retryAttempts?: number | undefined;
    readonly retryDelay?: number | undefined;
    readonly retryJitter?: number | undefined;
    readonly uuid?: string | undefined;
    readonly softFail?: boolean | undefined;
    readonly fifo?: boolean | undefined;
}
export interface ExtendOptions extends Abortable {
    readonly key: string;
    readonly uuid: string;
    readonly extendBy: number;
    readonly softFail?: boolean | undefined;
}
export interface ReleaseOptions extends Abortable {
    readonly key: string;
    readonly uuid: string;
    readonly softFail?: boolean | undefined;
}
export interface LockOptions extends AcquireOptions {
    readonly renew?: boolean | undefined;
}
export type Acquired = Schemas["Acquired"];
export type NotAcquired = Schemas["NotAcquired"];
export type AcquireResponse = Acquired | NotAcquired;
export type Extended = Schemas["Extended"];
export type NotExtended = Schemas["NotExtended"];
export type ExtendResponse = Extended | NotExtended;
export type Released = Schemas["Released"];
export type NotReleased = Schemas["NotReleased"];
export type ReleaseResponse = Released | NotReleased;
export {};
