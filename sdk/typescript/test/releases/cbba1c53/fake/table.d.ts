import { type ErrorCode, type EverlockError } from "../errors.js";
import type { AcquireOptions, HeldLock } from "../types.js";
export declare const READERS = 10000;
export interface Holder {
    readonly keys: readonly string[];
    readonly uuid: string;
    readonly since: number;
    readonly staysUntil: number;
    readonly lost: AbortController;
    token: number;
    permits: number | undefined;
    permitNumbers: number[];
    isUpgradable: boolean;
    isFinished: boolean;
    endsAt: number;
    cancelTimer?: (() => void) | undefined;
}
export declare function refusal(kind: typeof EverlockError, code: ErrorCode, reason: string, key?: string): EverlockError;
export declare class Table {
    #private;
    readonly busy: Set<string>;
    isUnavailable: boolean;
    admit({ key, signal }: Partial<Pick<AcquireOptions, "key" | "signal">>): void;
    holders(key?: string): Holder[];
    waiters(key: string): AcquireOptions[];
    owned({ key, uuid }: HeldLock): Holder;
    take(options: AcquireOptions, uuid: string, lastsMs: number): Promise<Holder>;
    endAt(holder: Holder, endsAt: number): void;
    finish(holder: Holder, staysUntil: number): void;
    lose(holder: Holder, reason: string, staysUntil?: number): void;
    wake(): void;
}
