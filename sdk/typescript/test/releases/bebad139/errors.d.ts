type KnownErrorCode = "contended" | "queue_full" | "held_by_another" | "not_held" | "revoked" | "step_outdated" | "not_a_lock" | "unavailable" | "lost" | "invalid_request" | "body_too_large" | "unsupported_media_type" | "headers_too_large" | "unauthenticated" | "licence_invalid" | "forbidden" | "not_found" | "method_not_allowed" | "request_timeout" | "too_many_requests" | "allowance_used" | "draining" | "auth_unavailable" | "licence_unavailable" | "internal" | "configuration" | "timeout" | "unsupported" | "unexpected_response";
export type ErrorCode = KnownErrorCode | (string & {});
export interface ErrorDetails {
    readonly status?: number | undefined;
    readonly requestId?: string | undefined;
    readonly retryAfterMs?: number | undefined;
    readonly body?: Readonly<Record<string, unknown>> | undefined;
    readonly ambiguous?: boolean | undefined;
    readonly cause?: unknown;
}
export declare class EverlockError extends Error {
    readonly name: string;
    readonly code: ErrorCode;
    readonly status: number | undefined;
    readonly requestId: string | undefined;
    readonly retryAfterMs: number | undefined;
    readonly body: Readonly<Record<string, unknown>> | undefined;
    readonly ambiguous: boolean;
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
    get attempts(): number;
    get position(): number | undefined;
}
export declare class NotHeldError extends EverlockError {
    readonly name = "NotHeldError";
    get heldByAnother(): boolean;
}
export declare class LockLostError extends EverlockError {
    readonly name = "LockLostError";
    readonly result: unknown;
}
export declare class UnavailableError extends EverlockError {
    readonly name: string;
}
export declare class TimeoutError extends UnavailableError {
    readonly name = "TimeoutError";
}
export declare class UnexpectedResponseError extends EverlockError {
    readonly name = "UnexpectedResponseError";
}
export {};
