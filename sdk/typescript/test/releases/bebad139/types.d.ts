import type { ErrorCode, EverlockError } from "./errors.js";
import type { RetryOptions } from "./retry.js";
import type { Fetch } from "./transport.js";
export interface ClientOptions {
    readonly endpoint: string;
    readonly apiKey?: string | undefined;
    readonly prefix?: string | undefined;
    readonly processNote?: boolean | undefined;
    readonly fetch?: Fetch | undefined;
    readonly nodeHttp?: boolean | undefined;
    readonly headers?: Headers | Readonly<Record<string, string>> | [string, string][] | undefined;
    readonly timeoutMs?: number | undefined;
    readonly retry?: RetryOptions | false | undefined;
    readonly onReleaseFailure?: ((error: EverlockError) => void) | undefined;
    readonly onWarning?: ((message: string) => void) | undefined;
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
    readonly take?: number | undefined;
    readonly upgradable?: boolean | undefined;
    readonly upgrade?: boolean | undefined;
    readonly downgrade?: boolean | undefined;
    readonly step?: string | undefined;
    readonly minHold?: number | undefined;
    readonly keepPlace?: boolean | undefined;
    readonly place?: string | undefined;
    readonly keepPrecedence?: boolean | undefined;
    readonly precedence?: string | undefined;
}
export interface HeldLock {
    readonly key: string;
    readonly uuid: string;
    readonly also?: readonly string[] | undefined;
    readonly permits?: number | undefined;
    readonly shared?: boolean | undefined;
    readonly minHold?: number | undefined;
    readonly step?: string | undefined;
}
export interface ReleaseOptions extends Abortable, HeldLock {
    readonly softFail?: boolean | undefined;
}
export type ExtendOptions = ReleaseOptions & {
    readonly validFor?: number | undefined;
    readonly receipt?: string | undefined;
} & ({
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
    readonly maxHold?: number | undefined;
    readonly renew?: boolean | undefined;
}
export interface AcquireConfig {
    key: string;
    also?: readonly string[];
    permits?: number;
    take?: number;
    exclusive?: boolean;
    minHold?: number;
    uuid: string;
    lease: number;
    wait?: number;
    retryAttempts?: number;
    retryDelay: number;
    retryJitter: number;
    fifo: boolean;
}
export interface Acquired {
    acquired: true;
    message: null;
    config: AcquireConfig;
    lockAcquisitionAttempts: number;
    fencingToken: number;
    fencingTokens?: Readonly<Record<string, number>>;
    permit?: number;
    permitNumbers?: number[];
    validity: number;
    step?: string;
    receipt?: string;
    renewWithin?: number;
}
export interface Failure {
    code: ErrorCode;
    message: string;
    retryAfter?: number;
    step?: string;
}
export interface NotAcquired extends Failure {
    acquired: false;
    config?: AcquireConfig;
    lockAcquisitionAttempts?: number;
    position?: number;
    place?: string;
    maxWait?: number;
    precedence?: string;
}
export type AcquireResponse = Acquired | NotAcquired;
export interface Extended {
    extended: true;
    message: null;
    validity: number;
    step?: string;
    renewWithin?: number;
}
export interface NotExtended extends Failure {
    extended: false;
}
export type ExtendResponse = Extended | NotExtended;
export interface Released {
    released: true;
    message: null;
    minHoldLost?: boolean;
}
export interface NotReleased extends Failure {
    released: false;
}
export type ReleaseResponse = Released | NotReleased;
export interface StatusResponse {
    readonly locked: boolean;
    readonly note: string | null;
    readonly heldFor: number | null;
    readonly remaining: number | null;
    readonly queueLength: number;
    readonly permitsHeld: number;
    readonly holders?: readonly {
        readonly note: string | null;
        readonly heldFor: number;
        readonly remaining: number;
        readonly permitNumbers: readonly number[];
        readonly revoked?: boolean;
    }[];
    readonly writersWaiting?: number;
    readonly finished?: boolean;
    readonly revoked?: boolean;
    readonly blocked?: boolean;
    readonly leftovers?: readonly Leftover[];
    readonly pausedFor?: number;
    readonly warning?: string;
}
export interface Leftover {
    readonly kind: "placeholder" | "leftover" | (string & {});
    readonly nodes: number;
    readonly acquisition: string | null;
    readonly note: string | null;
    readonly remaining: number | null;
}
