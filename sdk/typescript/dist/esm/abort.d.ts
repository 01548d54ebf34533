/** Aborts without an `AbortSignal` until one is needed. In Node.js, a signal is costly to make and to abort. */
/** Like an `AbortController`, whose signal is made when it is first read. Most locks end before that. */
export declare class Abort {
    #private;
    /** Like the `aborted` of the signal. */
    get isAborted(): boolean;
    /** It is always the same one, and is aborted already if it is first read after the abort. */
    get signal(): AbortSignal;
    /** Only the first reason counts. */
    abort(reason?: unknown): void;
    /** Throws the reason if there was an abort. */
    throwIfAborted(): void;
}
