export interface Moment {
    readonly monotonic: number;
    readonly wall: number;
}
export declare function now(): Moment;
export declare function elapsedSince(moment: Moment): number;
export declare function timer(delayMs: number, keepsAlive: boolean, callback: () => void): () => void;
export declare function sleep(delayMs: number, signal: AbortSignal | undefined, keepsAlive?: boolean): Promise<void>;
