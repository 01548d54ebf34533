import type { Acquisition, Granted, OnReleaseFailure } from "../service.js";
import type { Abortable, AcquireOptions, Acquired } from "../types.js";
import type { Holder, Table } from "./table.js";
export declare function grantOf({ keys, uuid, token, permits, permitNumbers }: Holder, options: AcquireOptions, lease: number): Acquired;
export declare class FakeHold implements Acquisition {
    #private;
    term: Granted;
    constructor(table: Table, holder: Holder, grant: Acquired, onReleaseFailure: OnReleaseFailure);
    get signal(): AbortSignal;
    remainingMs(term: Granted): number;
    extend(term: Granted, lease: number, { signal }: Abortable): Promise<void>;
    upgrade(term: Granted, options: Pick<AcquireOptions, "wait" | "signal">): Promise<Granted>;
    downgrade(term: Granted): Promise<Granted>;
    release(): Promise<void>;
    dispose(): Promise<void>;
}
