/** The options and results of scheduled jobs. Times are in milliseconds. */
import type { Lock } from "./lock.js";
import type { LockOptions } from "./types.js";
/** The options of `runJob`. */
export interface JobOptions extends Pick<LockOptions, "key" | "lease" | "maxHold" | "note" | "signal"> {
    /** How often your scheduler starts the job: from a second to 62 days. */
    readonly period: number;
    /**
     * How often other machines may repeat a run that has failed or died, in one period. A call that finds a run going
     * then waits for its end. Default 0, at most 10.
     */
    readonly retries?: number | undefined;
}
/** What the routine of a job may use of its lock. */
export type JobLock = Pick<Lock, "key" | "fencingToken" | "signal" | "remainingMs" | "expiresAt" | "isHeld" | "throwIfLost">;
/** The result of `runJob`: the job was skipped, or has returned this value. */
export type JobResult<T> = {
    readonly ran: false;
} | {
    readonly ran: true;
    readonly value: T;
};
/** Why everlock has stopped a run. */
export type StopReason = "lost" | "revoked" | "held_too_long" | "cancelled";
/** The options of `release` that end a run. Without an `outcome`, the others have no effect. */
export interface RunEnd {
    /** `config.period` of the acquire. */
    readonly period?: number | undefined;
    /** `config.retries` of the acquire. */
    readonly retries?: number | undefined;
    /** How the run has ended. `ended` stands for an unknown result. */
    readonly outcome?: "succeeded" | "failed" | "stopped" | "ended" | undefined;
    /** With `failed`: the exit code of a command, from 0 to 255. */
    readonly exitCode?: number | undefined;
    /** With `stopped`: why. Default `cancelled`. */
    readonly reason?: StopReason | undefined;
}
/** The record of a job's last run. The times `…At` count from 1970, by the clocks of the servers. */
export interface LastRun {
    /** `ended` has an unknown result, and the holder of an `abandoned` run has stopped renewing. More may be added. */
    readonly outcome: "running" | "succeeded" | "failed" | "stopped" | "ended" | "abandoned" | (string & {});
    /** With `failed`: the exit code, if the job was a command. */
    readonly exitCode?: number;
    /** With `stopped`: why. More reasons may be added. */
    readonly reason?: StopReason | (string & {});
    /** The holder's `note`, if it has one. */
    readonly note?: string;
    /** The period of the job, or 0 if its scheduler has named none. */
    readonly period: number;
    /** 0 for the first run of a period, 1 for its first repetition, and so on. */
    readonly retry: number;
    readonly startedAt: number;
    /** Missing while the run goes on, and if it is abandoned. */
    readonly endedAt?: number;
    /** The end of the last success, which may be that of an earlier run. Missing if none is known. */
    readonly succeededAt?: number;
    /** The age of `succeededAt`. */
    readonly sinceSuccess?: number;
    /** Whether no run is going, and none has begun for one and a half periods. */
    readonly overdue: boolean;
}
/** The fields of a release that end a run, or `undefined` if it has no outcome. */
export declare function runEndOf({ period, retries, outcome, exitCode, reason }: RunEnd): RunEnd | undefined;
