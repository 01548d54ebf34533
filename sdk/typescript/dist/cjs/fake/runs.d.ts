/** The last run of each job of the test double. Times are those of `Date.now()`. */
import type { LastRun, RunEnd } from "../jobs.js";
import type { AcquireOptions, HeldLock } from "../types.js";
/** The runs of one test double. */
export declare class Runs {
    #private;
    /** Whether all runs that this request allows in a period have begun. */
    isUsedUp(options: AcquireOptions): boolean;
    /** For how long this request may wait for the end of a run that is going. */
    standbyOf(options: AcquireOptions): number;
    /** Records a grant. */
    begin(options: AcquireOptions, uuid: string, note: string | null): void;
    /** Records the first outcome of this owner's run. Without one, it is abandoned. Returns until when its lock stays for it. */
    end({ key, uuid }: Pick<HeldLock, "key" | "uuid">, { outcome, exitCode, reason }: RunEnd): number;
    /** The field of a status or a listed lock. */
    fieldOf(key: string): {
        lastRun?: LastRun;
    };
}
