export interface Moment {
    readonly monotonic: number;
    readonly wall: number;
}
export declare const MAX_DELAY: number;
export declare function now(): Moment;
export declare function elapsedSince(moment: Moment): number;
export declare function timer(delayMs: number, keepsAlive: boolean, callback: () => void): () => void;
export declare function sleep(delayMs: number, signal?: AbortSignal, keepsAlive?: boolean): Promise<void>;
export declare function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T>;
