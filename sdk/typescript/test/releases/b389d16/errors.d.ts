export type ErrorCode = "configuration" | "invalid_request" | "unauthenticated" | "forbidden" | "rate_limited" | "contended" | "not_held" | "lost" | "unavailable" | "timeout" | "unexpected_response";
export interface ErrorDetails {
    readonly status?: number | undefined;
    readonly requestId?: string | undefined;
    readonly retryAfterMs?: number | undefined;
    readonly body?: Readonly<Record<string, unknown>> | undefined;
    readonly cause?: unknown;
}
export declare class EverlockError extends Error {
    readonly name: string;
    readonly code: ErrorCode;
    readonly status: number | undefined;
    readonly requestId: string | undefined;
    readonly retryAfterMs: number | undefined;
    readonly body: Readonly<Record<string, unknown>> | undefined;
}
export declare class ConfigurationError extends EverlockError {
    readonly name = "ConfigurationError";
}
export declare class InvalidRequestError extends EverlockError {
    readonly name = "InvalidRequestError";
}
export declare class AuthenticationError extends EverlockError {
    readonly name = "AuthenticationError";
}
export declare class RateLimitedError extends EverlockError {
    readonly name = "RateLimitedError";
}
export declare class ContendedError extends EverlockError {
    readonly name = "ContendedError";
    readonly attempts: number;
    readonly position: number | undefined;
}
export declare class NotHeldError extends EverlockError {
    readonly name = "NotHeldError";
    readonly heldByAnother: boolean;
}
export declare class LockLostError extends EverlockError {
    readonly name = "LockLostError";
    readonly result: unknown;
}
export declare class UnavailableError extends EverlockError {
    readonly name: string;
    readonly ambiguous: boolean;
}
export declare class TimeoutError extends UnavailableError {
    readonly name = "TimeoutError";
}
export declare class UnexpectedResponseError extends EverlockError {
    readonly name = "UnexpectedResponseError";
}
