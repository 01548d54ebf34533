/** The options and results of the client's methods. */
import type { ErrorCode, EverlockError } from "./errors.js";
import type { LastRun, RunEnd } from "./jobs.js";
import type { RetryOptions } from "./retry.js";
import type { Fetch } from "./transport.js";
/** The options of a client. */
export interface ClientOptions {
    /**
     * The URL of the proxy or of a load balancer, such as `http://127.0.0.1:8080`. With several URLs, separated by
     * commas, the client uses the next when one fails.
     */
    readonly endpoint: string;
    /** The API key, if the deployment uses authentication. */
    readonly apiKey?: string | undefined;
    /**
     * Put before each key, with a colon: `prefix: "billing"` locks `billing:invoice-7`. A blank prefix adds nothing.
     * White space at its ends, quotes around it and a `#` comment are refused.
     */
    readonly prefix?: string | undefined;
    /**
     * Whether `lock` and `withLock` without a `note` and a `uuid` name the host and the process in their note, as in
     * `web-1 pid 4242`. It has no effect in a runtime without processes, such as a browser. By default, they do so
     * unless the lock has `renew: false`.
     */
    readonly processNote?: boolean | undefined;
    /** Used instead of the global `fetch`. */
    readonly fetch?: Fetch | undefined;
    /**
     * Whether to send requests with `node:http` and `node:https`, which need less CPU than `fetch`. It is only for
     * Node.js. A replaced global `fetch` and its dispatcher then have no effect. Default `false`.
     */
    readonly nodeHttp?: boolean | undefined;
    /** Additional headers for each request. */
    readonly headers?: Headers | Readonly<Record<string, string>> | [string, string][] | undefined;
    /**
     * Milliseconds within which a response must arrive. An acquire may take this long in addition to
     * the time that it waits for the lock. Default 10000.
     */
    readonly timeoutMs?: number | undefined;
    /** How failed requests are sent again; `false` turns retries off. */
    readonly retry?: RetryOptions | false | undefined;
    /**
     * Called if the release at the end of `withLock` or `await using` fails. These don't throw the
     * error: the work is done, and the lock ends with its lease. By default, it is a warning. If this
     * function throws or rejects, that is a warning, too.
     */
    readonly onReleaseFailure?: ((error: EverlockError) => void) | undefined;
    /**
     * Called once for each warning, such as one about an unknown option. Default `console.warn`, which also gets the
     * warning if this function throws or rejects.
     */
    readonly onWarning?: ((message: string) => void) | undefined;
    /**
     * Called after each wait and each hold of `lock` and `withLock`, for metrics and traces. Its promise is not awaited.
     * If it throws or rejects, that is a warning.
     */
    readonly onEvent?: ((event: LockEvent) => unknown) | undefined;
}
/** The end of a wait or of a hold. Later releases may add kinds and fields. */
export interface LockEvent {
    /** `acquired` or `refused` after a wait, and `released` or `lost` after a hold. */
    readonly kind: "acquired" | "refused" | "released" | "lost" | (string & {});
    /** The `key`, without the client's prefix. */
    readonly name: string;
    /** The milliseconds of that wait or hold. */
    readonly duration: number;
    /** With `refused`: the code of the error, or `unavailable` after a timeout. */
    readonly reason?: ErrorCode;
    /** With `refused`: the note of the holder, if it is known. */
    readonly holder?: string;
    /** With all other kinds: the fencing token. After an upgrade or a downgrade, it is the latest one. */
    readonly token?: number;
}
/** The options of all calls. */
export interface Abortable {
    /** Ends the call, which then rejects with the signal's reason. In `withLock`, it ends only the wait for the lock. */
    readonly signal?: AbortSignal | undefined;
}
/** The options of `acquire`. */
export interface AcquireOptions extends Abortable {
    /** The name of the lock: 1 to 512 bytes of UTF-8, including `prefix`. */
    readonly key: string;
    /**
     * Milliseconds after which the lock ends unless it is extended. Default 10000. For a lock that `lock` or `withLock`
     * renews, the proxy chooses the default: 30000 on one primary, 60000 under Sentinel, and otherwise 10000, within the
     * limits of the servers.
     */
    readonly lease?: number | undefined;
    /**
     * For a lock that you renew with `extend`: lets the proxy raise `lease` to its default for such locks, but not above
     * this many milliseconds. The response has `renewalLease`.
     */
    readonly leaseUpTo?: number | undefined;
    /**
     * Milliseconds to wait while another owner holds the lock; 0 makes one attempt, and `Infinity` has no limit. By
     * default, the number of retries ends the wait, after 5 s.
     * Without `retryAttempts`, the wait lasts through outages of the server.
     */
    readonly wait?: number | undefined;
    /** The number of retries after the first attempt. Default 10, or unlimited with `wait`. */
    readonly retryAttempts?: number | undefined;
    /** Milliseconds between attempts. Default 500. */
    readonly retryDelay?: number | undefined;
    /** The largest random addition to each delay, in milliseconds. Default 0. */
    readonly retryJitter?: number | undefined;
    /**
     * The owner of the lock. Default a new UUIDv7. An earlier `Lock` of this client with this uuid and one of the keys is
     * lost. Don't use one in several clients at a time: all of them get the lock, and each can release it.
     */
    readonly uuid?: string | undefined;
    /**
     * Text about the holder that `status` shows to other clients, such as the host and the purpose. It is
     * sent as part of the uuid, `uuid#note`, which may have up to 128 bytes of UTF-8.
     */
    readonly note?: string | undefined;
    /** Whether a lock that can't be acquired is a result instead of an error. */
    readonly softFail?: boolean | undefined;
    /** Whether to queue: the lock is granted first in, first out among all requests with `fifo`. */
    readonly fifo?: boolean | undefined;
    /**
     * More keys to lock together with `key`, all or none. Can't be combined with `fifo`, `permits`, `shared`
     * and `exclusive`.
     */
    readonly also?: readonly string[] | undefined;
    /** How many owners can hold the lock at the same time. There are never more than any holder has asked for. */
    readonly permits?: number | undefined;
    /** Whether to share the lock with others that use `shared`, but not with a writer. */
    readonly shared?: boolean | undefined;
    /** Marks a writer, which needs no option. It limits `minHold` to the maximum lease. */
    readonly exclusive?: boolean | undefined;
    /** How many of the `permits` to take, all or none. By default one. */
    readonly take?: number | undefined;
    /** Like `shared`, with the right to upgrade. Only one reader has it. */
    readonly upgradable?: boolean | undefined;
    /** Makes `uuid`, an `upgradable` reader, the writer. A `Lock` has `upgrade()`. */
    readonly upgrade?: boolean | undefined;
    /** Makes `uuid`, which holds the lock alone, a reader. A `Lock` has `downgrade()`. */
    readonly downgrade?: boolean | undefined;
    /** With `upgrade` or `downgrade`: see {@link HeldLock.step}. */
    readonly step?: string | undefined;
    /**
     * Milliseconds for which the lock stays after it was acquired, at least, even if it is released
     * earlier or the process dies. Default 0, at most 31 days. With `permits`, `shared` and `exclusive`,
     * the lease is raised to this time instead.
     */
    readonly minHold?: number | undefined;
    /** With `fifo` and `softFail`: if the wait ends, keep the place in the queue for three seconds, and return it. */
    readonly keepPlace?: boolean | undefined;
    /** With `fifo`: wait in this `place` of an earlier result for the same key. */
    readonly place?: string | undefined;
    /** Like `keepPlace`, without `fifo`: a writer keeps later readers out. A long `wait` does this by itself. */
    readonly keepPrecedence?: boolean | undefined;
    /** Without `fifo`: continue the wait of the result with this `precedence`. */
    readonly precedence?: string | undefined;
    /** Begins the run of a job with this period, in milliseconds. `runJob` does all steps of a job. */
    readonly period?: number | undefined;
    /** With `period`: how often a run that fails may be repeated in one period. */
    readonly retries?: number | undefined;
    /** With `retries`: `standby` of the last result. */
    readonly standby?: boolean | undefined;
}
/** A lock and its owner. The `config` of an acquire is one. */
export interface HeldLock {
    /** The key of the lock. */
    readonly key: string;
    /** The owner of the lock: `config.uuid` of the response to the acquire. */
    readonly uuid: string;
    /** The keys that were locked together with `key`. */
    readonly also?: readonly string[] | undefined;
    /** The number of permits, if the lock has several. */
    readonly permits?: number | undefined;
    /** Whether the lock was acquired with `shared`. The `config` of an acquire has `permits` instead. */
    readonly shared?: boolean | undefined;
    /** `config.minHold` of the acquire. A release with it leaves the lock until that time is over. */
    readonly minHold?: number | undefined;
    /**
     * `step` of the last response to an acquire or an extension; the `config` does not have it. With it, a late
     * request can't affect a later acquisition with the same uuid. It does not separate two holders that share one.
     */
    readonly step?: string | undefined;
}
/** The options of `release`. */
export interface ReleaseOptions extends Abortable, HeldLock, RunEnd {
    /** Whether a lock that is not held is a result instead of an error. */
    readonly softFail?: boolean | undefined;
}
/** The options of `extend`: either `lease` or `extendBy` is required. */
export type ExtendOptions = Omit<ReleaseOptions, keyof RunEnd> & {
    /**
     * Milliseconds that are left of the last `validity`. With it, the extension also succeeds on nodes that never got
     * the lock. If the call takes longer, treat the lock as lost.
     */
    readonly validFor?: number | undefined;
    /** `receipt` of the acquire. With it and `validFor`, the lock outlives most restarts of a single node. */
    readonly receipt?: string | undefined;
} & ({
    /** Milliseconds for which the lock lasts from now, at least. */
    readonly lease: number;
    readonly extendBy?: undefined;
} | {
    /**
     * Milliseconds to add to the current expiry. A `lease` is then ignored, so that the options can
     * contain the `config` of an acquire.
     */
    readonly extendBy: number;
    readonly lease?: number | undefined;
});
/** The options of `status`. */
export interface StatusOptions extends Abortable {
    /** The key of the lock. */
    readonly key: string;
}
/** The options of `lock` and `withLock`. */
export interface LockOptions extends Omit<AcquireOptions, "leaseUpTo" | "period" | "retries" | "standby"> {
    /**
     * Milliseconds after which the lock is not renewed any more. It is lost when its lease ends, with the default
     * lease within 10 s. Default no limit.
     */
    readonly maxHold?: number | undefined;
    /**
     * Milliseconds after the grant at which the lock is lost, unless `setTimeLimit` moves the limit. It may be longer
     * than the maximum lease. Default no limit.
     */
    readonly timeLimit?: number | undefined;
    /** Whether the lease is extended as long as the lock is held. Default true. */
    readonly renew?: boolean | undefined;
}
/** The options that the server used for an acquire. */
export interface AcquireConfig {
    key: string;
    also?: readonly string[];
    permits?: number;
    take?: number;
    exclusive?: boolean;
    /** Only if the server keeps the minimum hold. Otherwise `lease` covers it. */
    minHold?: number;
    /** Only for a job. */
    period?: number;
    retries?: number;
    /** The owner of the lock, including the note. */
    uuid: string;
    lease: number;
    wait?: number;
    retryAttempts?: number;
    retryDelay: number;
    retryJitter: number;
    fifo: boolean;
}
/** The lock is held. */
export interface Acquired {
    acquired: true;
    message: null;
    config: AcquireConfig;
    /** The number of attempts that the server made. */
    lockAcquisitionAttempts: number;
    /** Rises with each acquisition of the key. Send it to your storage, which rejects lower ones. */
    fencingToken: number;
    /** With `also`: the fencing token of each key. */
    fencingTokens?: Readonly<Record<string, number>>;
    /** With `permits` or `shared`: the number of the permit, from 1 on. No other owner has the same one. */
    permit?: number;
    /** With a `take` above 1: the numbers of all permits. */
    permitNumbers?: number[];
    /** Milliseconds for which the lock is valid, counted from the response. */
    validity: number;
    /** With `leaseUpTo`: the lease for the lock's extensions, in milliseconds. */
    renewalLease?: number;
    /** For the next extension, release, upgrade or downgrade. Evermind's own servers send none. */
    step?: string;
    /** On a single node: for each extension. */
    receipt?: string;
    /**
     * On a single node with a short pause: begin an extension at least this often, in milliseconds, also after a
     * failure. `lock` and `withLock` do so.
     */
    renewWithin?: number;
}
/** Why an operation failed, with `softFail`. */
export interface Failure {
    /** The reason, for programs. */
    code: ErrorCode;
    /** The reason, for people. */
    message: string;
    /** Milliseconds until the lease of the present owner ends, if that is known. */
    retryAfter?: number;
    /** With `step_outdated`: the present step of the lock, which is still held. */
    step?: string;
}
/** The lock was not acquired. */
export interface NotAcquired extends Failure {
    acquired: false;
    /** Missing if the server made no attempt. */
    config?: AcquireConfig;
    /** The number of attempts that the server made. */
    lockAcquisitionAttempts?: number;
    /** With `contended`: the note of the holder, or of one of several, if it is known. */
    holder?: string;
    /** With `fifo`: how many waiters were ahead of this request. */
    position?: number;
    /** With `keepPlace`: the place in the queue, for the next acquire. */
    place?: string;
    /** With `invalid_request`: the longest wait of one request, unless it is the default. The client splits longer waits. */
    maxWait?: number;
    /** With `invalid_request`: the maximum lease, if a time in the request is above it. */
    maxLease?: number;
    /** With `keepPrecedence`: for the next acquire. */
    precedence?: string;
    /** With `retries`: a run is going, and may fail. Ask again after so many milliseconds. */
    askAgainIn?: number;
    /** With `askAgainIn`: for the next acquire. */
    standby?: boolean;
}
/** The result of `acquire` with `softFail`. */
export type AcquireResponse = Acquired | NotAcquired;
/** The lock is held for longer. */
export interface Extended {
    extended: true;
    message: null;
    /** Milliseconds for which the lock is valid, counted from the response. */
    validity: number;
    /** For the next request for this lock. Evermind's own servers send none. */
    step?: string;
    /** See {@link Acquired.renewWithin}. The last response decides. */
    renewWithin?: number;
}
/** The lock was not extended. */
export interface NotExtended extends Failure {
    extended: false;
    /** With `invalid_request`: the maximum lease, if a time in the request is above it. */
    maxLease?: number;
}
/** The result of `extend` with `softFail`. */
export type ExtendResponse = Extended | NotExtended;
/** The lock was released. */
export interface Released {
    released: true;
    message: null;
    /** True if the request has `minHold`, but the nodes had lost the lock with their data. The job can then run again. */
    minHoldLost?: boolean;
}
/** The lock was not released. */
export interface NotReleased extends Failure {
    released: false;
}
/** The result of `release` with `softFail`. */
export type ReleaseResponse = Released | NotReleased;
/** The state of a lock. */
export interface StatusResponse {
    /** Whether an owner holds the lock. */
    readonly locked: boolean;
    /** The holder's `note`. Null if it has none. */
    readonly note: string | null;
    /** Milliseconds since the lock was acquired. Null if it is free, or if this is unknown. */
    readonly heldFor: number | null;
    /** Milliseconds until the lock is free, unless it is extended or released. Null if free, or without end. */
    readonly remaining: number | null;
    /** The number of requests that wait with `fifo`. */
    readonly queueLength: number;
    /** At least this many requests wait, counted as in `list`. Only if there are any. */
    readonly waiters?: number;
    /** The number of owners that hold the lock with `permits` or `shared`. */
    readonly permitsHeld: number;
    /** These owners, the one that has held the lock longest first. Only if there are any. */
    readonly holders?: readonly {
        readonly note: string | null;
        readonly heldFor: number;
        readonly remaining: number;
        readonly permitNumbers: readonly number[];
        readonly revoked?: boolean;
    }[];
    /** The number of writers that wait for them; at most one for each proxy. Only if there are any. */
    readonly writersWaiting?: number;
    /** Whether the holder has released the lock, which stays for the rest of its `minHold`. */
    readonly finished?: boolean;
    /** Whether the holder is revoked, and can't extend the lock. */
    readonly revoked?: boolean;
    /** Whether no owner holds the lock, but so many nodes have `leftovers` that no writer can get it. */
    readonly blocked?: boolean;
    /** What nodes have of the lock besides the values of its holders. Only if there is any. */
    readonly leftovers?: readonly Leftover[];
    /**
     * Milliseconds for which new locks are paused because Redis has lost its data. A holder may then exist although none
     * is shown. Only in the pause.
     */
    readonly pausedFor?: number;
    /** With `pausedFor`: a sentence that explains the pause to people. */
    readonly warning?: string;
    /** The last run of a job. Missing if none is known. */
    readonly lastRun?: LastRun;
}
/** What some nodes have of a lock, although it is no holder's. `everlock release KEY --force` deletes it. */
export interface Leftover {
    /** A rebuild stores a placeholder if it finds several owners. */
    readonly kind: "placeholder" | "leftover" | (string & {});
    /** The number of nodes that have it. */
    readonly nodes: number;
    /** The acquisition that has left it. Null for a placeholder, and for the key of another Redlock client. */
    readonly acquisition: string | null;
    /** The `note` of its owner. Null if it has none. */
    readonly note: string | null;
    /** Milliseconds until it has expired on all of these nodes. Null if it never does. */
    readonly remaining: number | null;
}
