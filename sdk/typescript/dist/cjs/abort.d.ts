/** Saves work with signals. In Node.js, a signal is costly to make and to abort, and each new listener searches all others. */
/** Calls back when the signal is aborted, and returns a function that cancels this. The callback must not throw. */
export declare function onAbort(signal: AbortSignal, callback: () => void): () => void;
/** Calls the listeners that an aborted signal gets before the present code yields. Otherwise they would never run. */
export declare function callLateListeners(signal: AbortSignal): void;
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
