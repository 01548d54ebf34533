/**
 * Reads the responses to lock operations.
 *
 * Only a response of the lock API tells the result of a request. A load balancer may send an error
 * page although the proxy granted the lock, and a cache may send the response to an older request.
 * Such a response becomes an error that is `ambiguous`.
 */
import { type ErrorCode, EverlockError } from "./errors.js";
/** A lock operation, as in its path. */
export type Operation = "acquire" | "extend" | "release" | "status" | "list" | "revoke";
/** A complete response. */
export interface Answer {
    readonly status: number;
    /** Takes names in lower case. */
    readonly headers: Pick<Headers, "get">;
    readonly text: string;
}
/** The class of each code. */
export declare const CLASSES: Map<ErrorCode, typeof EverlockError>;
type Body = Readonly<Record<string, unknown>>;
/** Returns the body of a successful operation, or throws the error that the response stands for, which names the request. */
export declare function read(operation: Operation, uuid: string | undefined, response: Answer, request: string): Body;
/** The message for a refusal that names the holder. */
export declare function heldBy(body: Body | undefined): string | undefined;
export {};
