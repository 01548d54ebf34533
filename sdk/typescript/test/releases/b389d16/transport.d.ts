import { type Moment } from "./clock.js";
import { type ErrorDetails } from "./errors.js";
export type Fetch = (input: string, init: RequestInit) => Promise<Response>;
export interface Target {
    readonly endpoint: string;
    readonly fetch: Fetch;
    readonly headers: Headers;
}
export interface Reply {
    readonly status: number;
    readonly body: Readonly<Record<string, unknown>>;
    readonly details: ErrorDetails;
    readonly sentAt: Moment;
    readonly handledMs: number;
}
export interface Sending {
    readonly timeoutMs: number;
    readonly signal: AbortSignal | undefined;
    readonly outcome: "acquired" | "extended" | "released";
}
export declare function post(target: Target, path: string, body: object, sending: Sending): Promise<Reply>;
export declare function message(body: Readonly<Record<string, unknown>> | undefined): string | undefined;
