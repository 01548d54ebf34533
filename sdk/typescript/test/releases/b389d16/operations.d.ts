import { type RetryPolicy } from "./retry.js";
import { type Reply, type Sending, type Target } from "./transport.js";
import type { AcquireOptions, Acquired, Extended, ExtendOptions, Released, ReleaseOptions } from "./types.js";
export declare const DEFAULTS: {
    readonly lease: 10000;
    readonly retryAttempts: 10;
    readonly retryDelay: 500;
    readonly retryJitter: 0;
};
export interface Granted<T> {
    readonly answer: T;
    readonly reply: Reply;
}
export declare class Operations {
    constructor(target: Target, retry: RetryPolicy, timeoutMs: number, prefix: string | undefined);
    settled(): Promise<void>;
    acquire(options: AcquireOptions, uuid: string): Promise<Granted<Acquired>>;
    extend(options: ExtendOptions, limits?: Partial<Sending>, policy?: RetryPolicy): Promise<Granted<Extended>>;
    release(options: ReleaseOptions): Promise<Released>;
    undo(key: string, uuid: string): void;
}
