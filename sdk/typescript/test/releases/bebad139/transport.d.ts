import { type Moment } from "./clock.js";
import type { Endpoints } from "./endpoints.js";
import { EverlockError } from "./errors.js";
import { type Answer, type Operation } from "./response.js";
export type Fetch = (input: string, init: RequestInit) => Promise<Response>;
export type Transport = (url: string, body: string, operation: Operation) => Exchange;
export interface Exchange {
    readonly answer: Promise<Answer>;
    cancel(): void;
}
export interface Target {
    readonly endpoints: Endpoints;
    readonly transport: Transport;
}
export interface RequestBody {
    readonly key: string;
    readonly uuid?: string;
    readonly also?: readonly string[] | undefined;
    readonly [name: string]: unknown;
}
export interface Reply<T> {
    readonly body: T;
    readonly sentAt: Moment;
    readonly handledMs: number;
}
export declare function post<T>(target: Target, operation: Operation, fields: Partial<RequestBody>, timeoutMs: number, signal: AbortSignal | undefined, slowMs?: number): Promise<Reply<T>>;
export declare function isCut(error: unknown, sentAt: Moment, waitMs: number): error is EverlockError;
export declare function fetchTransport(fetch: Fetch, headers: Headers): Transport;
export declare function withoutCache(fetch: Fetch): Fetch;
