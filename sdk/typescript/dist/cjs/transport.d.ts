/** Sends one request to the lock API and waits for its response. */
import { type Moment } from "./clock.js";
import type { Endpoints } from "./endpoints.js";
import { EverlockError } from "./errors.js";
import { type Answer, type Operation } from "./response.js";
/** A function like the global `fetch`. */
export type Fetch = (input: string, init: RequestInit) => Promise<Response>;
/** Posts a body once, with the client's headers, and follows no redirect. */
export type Transport = (url: string, body: string, operation: Operation) => Exchange;
/** A request in progress. It has no `AbortSignal`, which is costly to make in Node.js. */
export interface Exchange {
    readonly answer: Promise<Answer>;
    /** Closes the connection, so that the server stops waiting. */
    cancel(): void;
}
/** The servers, and the way to them. */
export interface Target {
    readonly endpoints: Endpoints;
    readonly transport: Transport;
}
/** The body of a request. */
export interface RequestBody {
    readonly key: string;
    /** Missing for `status`. */
    readonly uuid?: string;
    readonly also?: readonly string[] | undefined;
    readonly [name: string]: unknown;
}
/** The response to an operation that succeeded. */
export interface Reply<T> {
    readonly body: T;
    /** When the request was sent. */
    readonly sentAt: Moment;
    /** The milliseconds that the server took to handle the request, if it sent them. */
    readonly handledMs: number | undefined;
}
/**
 * Sends a request. Rejects with the signal's reason if the signal is aborted, and with an
 * {@link EverlockError} if the operation failed. After a failure of the server, later requests use the next one.
 *
 * @param slowMs - They also do so if there is no response within this time.
 */
export declare function post<T>(target: Target, operation: Operation, fields: Partial<RequestBody>, timeoutMs: number, signal: AbortSignal | undefined, slowMs?: number): Promise<Reply<T>>;
/** Whether a request has waited, and has ended early without an answer, as at the timeout of a gateway. */
export declare function isCut(error: unknown, sentAt: Moment, waitMs: number): error is EverlockError;
/** Sends requests with a `fetch`. */
export declare function fetchTransport(fetch: Fetch, headers: Headers): Transport;
/**
 * Adds the option `cache: "no-store"` to all requests. Next.js 14 otherwise caches them by URL and
 * body. Cloudflare Workers before November 2024 and some polyfills reject the option: they get the
 * same request without it.
 */
export declare function withoutCache(fetch: Fetch): Fetch;
