/// <reference lib="esnext.disposable" preserve="true" />
import type { JobLock, JobOptions, JobResult } from "./jobs.js";
import type { ListOptions, ListResponse, RevokeOptions, RevokeResponse } from "./listing.js";
import { Lock } from "./lock.js";
import type { AcquireOptions, AcquireResponse, Acquired, ClientOptions, ExtendOptions, ExtendResponse, Extended, LockOptions, ReleaseOptions, ReleaseResponse, Released, StatusOptions, StatusResponse } from "./types.js";
/** Environment variables, such as `process.env` or the `env` of a Worker. */
export type Environment = Readonly<Record<string, unknown>>;
/**
 * A client of everlock, or of another service with the Evermind lock API.
 *
 * Create one client and use it everywhere. All methods accept an `AbortSignal`, and reject with an
 * {@link EverlockError} if they fail.
 *
 * @example
 * ```ts
 * const everlock = new Everlock({ endpoint: "http://127.0.0.1:8080" });
 * const total = await everlock.withLock({ key: "invoices:2026-11" }, async (lock) => {
 *   return charge({ fencingToken: lock.fencingToken, signal: lock.signal });
 * });
 * ```
 */
export declare class Everlock implements AsyncDisposable {
    #private;
    /** Throws a {@link ConfigurationError} if an option is invalid, or if `EVERLOCK_PREFIX` is set and `prefix` is not. */
    constructor(options: ClientOptions);
    /**
     * Creates a client from environment variables, which mean the same to the command line:
     * `EVERLOCK_ENDPOINT` (or `EVERMIND_BASE_URL`), `EVERLOCK_API_KEY` (or `EVERMIND_API_KEY`) and
     * `EVERLOCK_PREFIX`.
     *
     * @param options - Options that replace the variables.
     * @param environment - The variables, if there is no `process.env`.
     */
    static fromEnv(options?: Partial<ClientOptions>, environment?: Environment): Everlock;
    /**
     * Acquires a lock, and waits for it if another owner holds it. The lock is not renewed: see
     * `lock` and `withLock`.
     *
     * If this rejects, a lock that was acquired without a response, or after the signal was aborted, is
     * released in the background. With a `uuid` in the options it is not, since this owner may hold it anyway.
     *
     * Rejects with a `ContendedError` if another owner holds the lock until the wait ends.
     */
    acquire(options: AcquireOptions & {
        readonly softFail: true;
    }): Promise<AcquireResponse>;
    acquire(options: AcquireOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Acquired>;
    acquire(options: AcquireOptions): Promise<AcquireResponse>;
    /**
     * Extends the lease of a lock: it lasts for at least `lease` from now.
     *
     * With `extendBy`, the time is added to the current expiry instead. If the response is then lost,
     * this rejects with an error that is `ambiguous`, because a second request could add the time twice. If the sum
     * exceeds the maximum lease, it rejects with an `InvalidRequestError`, and the lock is held as before.
     *
     * Rejects with a `NotHeldError` if the lock is not held.
     */
    extend(options: ExtendOptions & {
        readonly softFail: true;
    }): Promise<ExtendResponse>;
    extend(options: ExtendOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Extended>;
    extend(options: ExtendOptions): Promise<ExtendResponse>;
    /**
     * Releases a lock. The release is sent even if the signal is aborted: the signal ends only the wait
     * for the response.
     *
     * Rejects with a `NotHeldError` if the lock is not held.
     */
    release(options: ReleaseOptions & {
        readonly softFail: true;
    }): Promise<ReleaseResponse>;
    release(options: ReleaseOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Released>;
    release(options: ReleaseOptions): Promise<ReleaseResponse>;
    /**
     * Returns the state of a lock, and changes nothing.
     *
     * The lock may change before the response arrives. So use this for people and dashboards, and not to
     * decide whether a lock can be acquired.
     */
    status(options: StatusOptions): Promise<StatusResponse>;
    /**
     * Returns a page of the held locks, and changes nothing. For the next page, pass its `cursor`.
     *
     * The pages are no snapshot: a lock that changes meanwhile may be missing, or appear twice. After an
     * {@link InvalidRequestError} about the cursor, list again without one.
     */
    list(options?: ListOptions): Promise<ListResponse>;
    /**
     * Revokes a lock whose holder is stuck: it can't be extended any more. The lock is free when the holder
     * releases it or its lease ends, so the next holder does not overlap with it.
     *
     * Rejects with a `NotHeldError` if the lock is free, or not held by this `acquisition`.
     */
    revoke(options: RevokeOptions): Promise<RevokeResponse>;
    /**
     * Acquires a lock that is renewed until it is released.
     *
     * ```ts
     * await using lock = await everlock.lock({ key: "report" });
     * await write({ fencingToken: lock.fencingToken, signal: lock.signal });
     * ```
     *
     * Rejects like `acquire`. The signal in the options ends the wait for the lock, not the lock.
     *
     * With a `uuid`, an earlier `Lock` of this client with that uuid and one of the keys is lost.
     */
    lock(options: LockOptions): Promise<Lock>;
    /**
     * Runs a routine while a lock is held. The lock is renewed during the routine, and released
     * afterwards, also if the routine has upgraded or downgraded it. The routine gets the {@link Lock},
     * with its fencing token and a signal that is aborted if the lock is lost.
     *
     * The signal in the options ends only the wait for the lock. The lock is never released while the routine runs.
     *
     * Resolves with the result of the routine. Rejects
     * - like `acquire` if the lock was not acquired: the routine did not run;
     * - with the error of the routine;
     * - with a {@link LockLostError} if the lock was lost during the routine. Its `result` is the
     *   result of the routine.
     *
     * A release that fails is not an error: the lock ends with its lease. It is reported to the client's
     * `onReleaseFailure`.
     */
    withLock<T>(options: LockOptions, routine: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
    /**
     * Runs a scheduled job on one machine, and records its outcome, which `status` shows as `lastRun`.
     *
     * The job is skipped if a run began less than half a period ago, or is still going. The call waits through an outage
     * for an eighth of the period, and ten minutes at most. Otherwise it acts like `withLock`: an error of the routine is
     * recorded as a failure, and the call rejects with it.
     *
     * ```ts
     * const { ran } = await everlock.runJob({ key: "report", period: 86_400_000 }, (lock) => report(lock.signal));
     * ```
     */
    runJob<T>(options: JobOptions, routine: (lock: JobLock) => T | PromiseLike<T>): Promise<JobResult<T>>;
    /**
     * Waits until all releases have ended. It waits for those in the background for two request timeouts at most.
     *
     * Some platforms stop a function as soon as it has responded: `ctx.waitUntil(everlock.settled())`.
     */
    settled(): Promise<void>;
    /**
     * Waits like `settled`, and then ends the client's work in the background. `@everlock/node` also disconnects, once no
     * lock or call is left. It never rejects, and a later call works as before.
     *
     * It releases no lock and ends no wait, since their work may still run. A lock that is held gets a warning, and stays
     * valid until its release.
     */
    close(): Promise<void>;
    /** `await using` closes the client at the end of the block. */
    [Symbol.asyncDispose](): Promise<void>;
}
/** {@link Everlock} under the name of Evermind's client. */
export declare class Evermind extends Everlock {
}
/** Throws before the lock is taken, which would stay for its `minHold`. */
export declare function checkRoutine(routine: unknown, method?: string): void;
/** The first of these variables that is not blank. */
export declare function variableOf(environment: Environment, ...names: string[]): string | undefined;
