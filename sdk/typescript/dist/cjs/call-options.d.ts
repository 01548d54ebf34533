/**
 * Reads the options of a call, once.
 *
 * Invariant: a call works only with its own copy, so the caller may change or reuse the object at once. The copy has no
 * `null`, and nothing in it can throw later.
 */
import type { Abortable } from "./types.js";
import { CALLS } from "./warnings.js";
/** A method that takes options. `lock` also stands for `withLock`. */
export type Method = Exclude<keyof typeof CALLS, "the client" | "retry">;
/** Throws an {@link InvalidRequestError} if the options name no lock, or have a value that no request can carry. */
export declare function copyOf<T extends object>(method: Method, options: T): T;
/** The signal in these options, if they have one. Throws an {@link InvalidRequestError} if it is something else. */
export declare function signalOf(options: Abortable | null | undefined): AbortSignal | undefined;
