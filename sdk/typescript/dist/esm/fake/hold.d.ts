/**
 * An acquisition of the test double. Instead of being renewed, its lease has no end, or ends after `maxHold`
 * or at the time limit.
 */
import type { RunEnd } from "../jobs.js";
import type { Limits } from "../limits.js";
import type { Acquisition, Granted, OnReleaseFailure } from "../service.js";
import type { Abortable, AcquireOptions, LockOptions } from "../types.js";
import { type Holders, type Table } from "./table.js";
/** What a `Lock` of the test double refers to. */
export declare class FakeHold implements Acquisition {
    #private;
    term: Granted;
    constructor(table: Table, limits: Limits, holders: Holders, lost: AbortController, options: LockOptions, onReleaseFailure: OnReleaseFailure);
    get signal(): AbortSignal;
    remainingMs(term: Granted): number;
    extend(term: Granted, lease: number, { signal }: Abortable): Promise<void>;
    setTimeLimit(term: Granted, time: number, { signal }: Abortable): Promise<void>;
    upgrade(term: Granted, options: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted>;
    downgrade(term: Granted): Promise<Granted>;
    setOutcome(outcome: RunEnd["outcome"]): void;
    release(): Promise<void>;
    dispose(): Promise<void>;
    lose(reason: string): void;
    abandon(reason: string): void;
    onEnd(callback: () => void): void;
}
