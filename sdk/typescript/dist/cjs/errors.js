"use strict";
/**
 * The errors that the client throws: one class for each way to react, and a code for the exact
 * reason.
 *
 * No error contains an API key. A call that is ended by the caller's own `AbortSignal` rejects with
 * the reason of that signal, not with one of these.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.UnexpectedResponseError = exports.TimeoutError = exports.UnavailableError = exports.LockLostError = exports.NotHeldError = exports.ContendedError = exports.RateLimitedError = exports.AuthenticationError = exports.InvalidRequestError = exports.ConfigurationError = exports.EverlockError = void 0;
const brand_js_1 = require("./brand.js");
/** The base class of all errors of this package. */
class EverlockError extends Error {
    static { (0, brand_js_1.brand)(this, "EverlockError"); }
    name = "EverlockError";
    /** The exact reason. */
    code;
    /** The HTTP status, if there was a response. */
    status;
    /** The `x-request-id` of the response. The proxy's log contains it, too. */
    requestId;
    /** Milliseconds after which a retry is worthwhile, if the server sent them. */
    retryAfterMs;
    /** The body of the response, if it was a response of the lock API. */
    body;
    /**
     * Whether the server may have carried out the operation in spite of the error. After such an
     * error, `acquire` releases the lock in the background, unless the caller has chosen its `uuid`.
     */
    ambiguous;
    /** @internal */
    constructor(code, message, details = {}) {
        super(message, "cause" in details ? { cause: details.cause } : undefined);
        this.code = code;
        this.status = details.status;
        this.requestId = details.requestId;
        this.retryAfterMs = details.retryAfterMs;
        this.body = details.body;
        this.ambiguous = details.ambiguous ?? false;
    }
}
exports.EverlockError = EverlockError;
/** An option of the client is invalid, or does not suit its servers. A retry does not help until a setting changes. */
class ConfigurationError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "ConfigurationError"); }
    name = "ConfigurationError";
    /** @internal */
    constructor(message, details) {
        super("configuration", message, details);
    }
}
exports.ConfigurationError = ConfigurationError;
/** The request is invalid, or its key holds a value that is not a lock. A retry does not help. */
class InvalidRequestError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "InvalidRequestError"); }
    name = "InvalidRequestError";
}
exports.InvalidRequestError = InvalidRequestError;
/** The API key is missing, unknown or deleted, or its licence is not valid. */
class AuthenticationError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "AuthenticationError"); }
    name = "AuthenticationError";
}
exports.AuthenticationError = AuthenticationError;
/** A rate limit or an allowance was exceeded, also after the retries. */
class RateLimitedError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "RateLimitedError"); }
    name = "RateLimitedError";
}
exports.RateLimitedError = RateLimitedError;
/** Another owner held the lock until the wait ended, or its queue is full. Nothing is held. */
class ContendedError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "ContendedError"); }
    name = "ContendedError";
    /** The number of attempts that the server made. */
    get attempts() {
        return Number(this.body?.["lockAcquisitionAttempts"] ?? 0);
    }
    /** The note of the holder, or of one of several, if it is known. It is another program's text: escape it for display. */
    get holder() {
        const holder = this.body?.["holder"];
        return typeof holder === "string" && holder !== "" ? holder : undefined;
    }
    /** With `fifo`: how many waiters were ahead of this request. */
    get position() {
        return this.body?.["position"];
    }
}
exports.ContendedError = ContendedError;
/** The lock to extend or release does not exist, is held under another uuid, or was revoked. */
class NotHeldError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "NotHeldError"); }
    name = "NotHeldError";
    /** Whether another owner holds the lock. */
    get heldByAnother() {
        return this.code === "held_by_another";
    }
}
exports.NotHeldError = NotHeldError;
/**
 * A lock was lost while it was in use: its renewal failed, it was revoked, another client released it, or it
 * reached its time limit.
 */
class LockLostError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "LockLostError"); }
    name = "LockLostError";
    /** The result of the routine of `withLock`, if it ended without an error. */
    result;
    /** `"time_limit"` if the lock has ended at its `timeLimit`. Later releases may name other reasons. */
    reason;
    /** @internal */
    constructor(message, cause, result, reason) {
        super("lost", message, { cause });
        this.result = result;
        this.reason = reason;
    }
}
exports.LockLostError = LockLostError;
/** The server, or a quorum of its nodes, was not available, also after the retries. */
class UnavailableError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "UnavailableError"); }
    name = "UnavailableError";
}
exports.UnavailableError = UnavailableError;
/** No response arrived in time. */
class TimeoutError extends UnavailableError {
    static { (0, brand_js_1.brand)(this, "TimeoutError"); }
    name = "TimeoutError";
    /** @internal */
    constructor(timeoutMs, request) {
        const which = request === undefined ? "" : ` (${request})`;
        super("timeout", `no response within ${Math.round(timeoutMs)} ms${which}`, { ambiguous: true });
    }
}
exports.TimeoutError = TimeoutError;
/** The response was not one of the lock API, or the server does not support the request. */
class UnexpectedResponseError extends EverlockError {
    static { (0, brand_js_1.brand)(this, "UnexpectedResponseError"); }
    name = "UnexpectedResponseError";
}
exports.UnexpectedResponseError = UnexpectedResponseError;
