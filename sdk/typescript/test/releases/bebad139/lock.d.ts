/// <reference lib="esnext.disposable" preserve="true" />
import type { Abortable } from "./types.js";
export declare class Lock implements AsyncDisposable {
    readonly key: string;
    readonly uuid: string;
    readonly fencingToken: number;
    readonly fencingTokens: Readonly<Record<string, number>>;
    readonly permit: number | undefined;
    readonly permitNumbers: readonly number[];
    readonly attempts: number;
    get signal(): AbortSignal;
    get remainingMs(): number;
    get expiresAt(): Date;
    get isHeld(): boolean;
    throwIfLost(): void;
    extend(lease: number, options?: Abortable): Promise<void>;
    upgrade({ wait, signal }?: Abortable & {
        readonly wait?: number | undefined;
    }): Promise<Lock>;
    downgrade(): Promise<Lock>;
    release(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
export declare function disposeAcquisition(lock: Lock): Promise<void>;
export declare function releaseAcquisition(lock: Lock): Promise<void>;
