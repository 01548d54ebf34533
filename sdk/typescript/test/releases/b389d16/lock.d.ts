import { type Moment } from "./clock.js";
import type { Granted } from "./operations.js";
import type { Abortable, Acquired, Extended } from "./types.js";
interface Validity {
    readonly since: Moment;
    readonly millis: number;
}
export declare class Lock implements AsyncDisposable {
    readonly key: string;
    readonly uuid: string;
    readonly fencingToken: number;
    readonly attempts: number;
    get signal(): AbortSignal;
    get remainingMs(): number;
    get expiresAt(): Date;
    get isHeld(): boolean;
    throwIfLost(): void;
    extend(extendBy: number, options?: Abortable): Promise<void>;
    release(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
export declare function validityOf(granted: Granted<Acquired | Extended>, lease: number): Validity;
export declare function remainingOf(granted: Granted<Acquired>): number;
export {};
