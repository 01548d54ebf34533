/**
 * The errors that the client throws: one class for each way to react, and a code for the exact
 * reason.
 *
 * No error contains an API key. A call that is ended by the caller's own `AbortSignal` rejects with
 * the reason of that signal, not with one of these.
 */

import { brand } from "./brand.js";

/** The codes that this version knows. */
type KnownErrorCode =
  // Lock operations.
  | "contended"
  | "queue_full"
  | "held_by_another"
  | "not_held"
  | "revoked"
  | "step_outdated"
  | "not_a_lock"
  | "unavailable"
  | "lost"
  // Requests that were not carried out.
  | "invalid_request"
  | "body_too_large"
  | "unsupported_media_type"
  | "headers_too_large"
  | "unauthenticated"
  | "licence_invalid"
  | "forbidden"
  | "not_found"
  | "method_not_allowed"
  | "request_timeout"
  | "too_many_requests"
  | "allowance_used"
  | "draining"
  | "auth_unavailable"
  | "licence_unavailable"
  | "internal"
  // Errors of the client itself.
  | "configuration"
  | "timeout"
  | "unsupported"
  | "unexpected_response";

/** The exact reason of an error. A newer server may send codes that are not in this list. */
export type ErrorCode = KnownErrorCode | (string & {});

/** Details of an error, where they are known. */
export interface ErrorDetails {
  /** See {@link EverlockError.status}. */
  readonly status?: number | undefined;
  /** See {@link EverlockError.requestId}. */
  readonly requestId?: string | undefined;
  /** See {@link EverlockError.retryAfterMs}. */
  readonly retryAfterMs?: number | undefined;
  /** See {@link EverlockError.body}. */
  readonly body?: Readonly<Record<string, unknown>> | undefined;
  /** See {@link EverlockError.ambiguous}. */
  readonly ambiguous?: boolean | undefined;
  /** The error that caused this one. */
  readonly cause?: unknown;
}

/** The base class of all errors of this package. */
export class EverlockError extends Error {
  static { brand(this, "EverlockError"); }
  override readonly name: string = "EverlockError";
  /** The exact reason. */
  readonly code: ErrorCode;
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** The `x-request-id` of the response. The proxy's log contains it, too. */
  readonly requestId: string | undefined;
  /** Milliseconds after which a retry is worthwhile, if the server sent them. */
  readonly retryAfterMs: number | undefined;
  /** The body of the response, if it was a response of the lock API. */
  readonly body: Readonly<Record<string, unknown>> | undefined;
  /**
   * Whether the server may have carried out the operation in spite of the error. After such an
   * error, `acquire` releases the lock in the background, unless the caller has chosen its `uuid`.
   */
  readonly ambiguous: boolean;

  /** @internal */
  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(message, "cause" in details ? { cause: details.cause } : undefined);
    this.code = code;
    this.status = details.status;
    this.requestId = details.requestId;
    this.retryAfterMs = details.retryAfterMs;
    this.body = details.body;
    this.ambiguous = details.ambiguous ?? false;
  }
}

/** An option of the client is invalid, or does not suit its servers. A retry does not help until a setting changes. */
export class ConfigurationError extends EverlockError {
  static { brand(this, "ConfigurationError"); }
  override readonly name = "ConfigurationError";
  /** @internal */
  constructor(message: string, details?: ErrorDetails) {
    super("configuration", message, details);
  }
}

/** The request is invalid, or its key holds a value that is not a lock. A retry does not help. */
export class InvalidRequestError extends EverlockError {
  static { brand(this, "InvalidRequestError"); }
  override readonly name = "InvalidRequestError";
}

/** The API key is missing, unknown or deleted, or its licence is not valid. */
export class AuthenticationError extends EverlockError {
  static { brand(this, "AuthenticationError"); }
  override readonly name = "AuthenticationError";
}

/** A rate limit or an allowance was exceeded, also after the retries. */
export class RateLimitedError extends EverlockError {
  static { brand(this, "RateLimitedError"); }
  override readonly name = "RateLimitedError";
}

/** Another owner held the lock until the wait ended, or its queue is full. Nothing is held. */
export class ContendedError extends EverlockError {
  static { brand(this, "ContendedError"); }
  override readonly name = "ContendedError";

  /** The number of attempts that the server made. */
  get attempts(): number {
    return Number(this.body?.["lockAcquisitionAttempts"] ?? 0);
  }

  /** The note of the holder, or of one of several, if it is known. It is another program's text: escape it for display. */
  get holder(): string | undefined {
    const holder = this.body?.["holder"];
    return typeof holder === "string" && holder !== "" ? holder : undefined;
  }

  /** With `fifo`: how many waiters were ahead of this request. */
  get position(): number | undefined {
    return this.body?.["position"] as number | undefined;
  }
}

/** The lock to extend or release does not exist, is held under another uuid, or was revoked. */
export class NotHeldError extends EverlockError {
  static { brand(this, "NotHeldError"); }
  override readonly name = "NotHeldError";

  /** Whether another owner holds the lock. */
  get heldByAnother(): boolean {
    return this.code === "held_by_another";
  }
}

/**
 * A lock was lost while it was in use: its renewal failed, it was revoked, another client released it, or it
 * reached its time limit.
 */
export class LockLostError extends EverlockError {
  static { brand(this, "LockLostError"); }
  override readonly name = "LockLostError";
  /** The result of the routine of `withLock`, if it ended without an error. */
  readonly result: unknown;
  /** `"time_limit"` if the lock has ended at its `timeLimit`. Later releases may name other reasons. */
  readonly reason?: "time_limit" | (string & {}) | undefined;
  /** @internal */
  constructor(message: string, cause: unknown, result?: unknown, reason?: string) {
    super("lost", message, { cause });
    this.result = result;
    this.reason = reason;
  }
}

/** The server, or a quorum of its nodes, was not available, also after the retries. */
export class UnavailableError extends EverlockError {
  static { brand(this, "UnavailableError"); }
  override readonly name: string = "UnavailableError";
}

/** No response arrived in time. */
export class TimeoutError extends UnavailableError {
  static { brand(this, "TimeoutError"); }
  override readonly name = "TimeoutError";
  /** @internal */
  constructor(timeoutMs: number, request?: string) {
    const which = request === undefined ? "" : ` (${request})`;
    super("timeout", `no response within ${Math.round(timeoutMs)} ms${which}`, { ambiguous: true });
  }
}

/** The response was not one of the lock API, or the server does not support the request. */
export class UnexpectedResponseError extends EverlockError {
  static { brand(this, "UnexpectedResponseError"); }
  override readonly name = "UnexpectedResponseError";
}
