/**
 * Checks the values that become part of a lock's name or owner.
 *
 * JavaScript turns `undefined` and most objects into the same text whatever they contain. Unrelated
 * work would then share one lock, or two clients one owner.
 */
import type { AcquireOptions, HeldLock } from "./types.js";
/** The options that name a lock and its owner, as programs without type checks may pass them. */
interface Names {
    readonly key?: unknown;
    readonly also?: unknown;
    readonly uuid?: unknown;
    readonly note?: unknown;
}
/** Throws an {@link InvalidRequestError} unless the options name a lock. */
export declare function checkNames({ key, also, uuid, note }: Names): void;
/** One text for each key of a lock, together with its owner. */
export declare function namesOf({ key, also, uuid }: Pick<HeldLock, "key" | "also" | "uuid">): string[];
/** The uuid to send: the owner, and the note after a `#`. An owner that the caller chose gets no default note. */
export declare function ownerOf(options: AcquireOptions, defaultNote?: string): string;
/** Whether an optional value is present. */
export declare function isGiven<T>(value: T): value is NonNullable<T>;
/** Whether the text of a value identifies it: a string, a number, or an object such as a URL or a database id. */
export declare function isText(value: unknown): boolean;
/** The kind of a value, for errors. Its content may be secret. */
export declare function describe(value: unknown): string;
/** A text in quotes, in which no character can break the line, steer a terminal or turn the text around it. */
export declare function quoted(text: string): string;
export {};
