/** Calls the functions in a client's options. Their failures must neither change a result nor end the process. */
/** Throws a {@link ConfigurationError} if this option is given, and is no function. */
export declare function checkHook(name: string, hook: unknown): void;
/** Calls a hook, and passes on the text of what it throws or rejects with. `onFailure` must not throw. */
export declare function callHook<T>(hook: (value: T) => unknown, value: T, onFailure: (cause: string) => void): void;
/** A program may throw any value, also one that has no text. */
export declare function textOf(error: unknown): string;
