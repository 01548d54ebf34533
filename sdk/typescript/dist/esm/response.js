/**
 * Reads the responses to lock operations.
 *
 * Only a response of the lock API tells the result of a request. A load balancer may send an error
 * page although the proxy granted the lock, and a cache may send the response to an older request.
 * Such a response becomes an error that is `ambiguous`.
 */
import { AuthenticationError, ContendedError, EverlockError, InvalidRequestError, NotHeldError, RateLimitedError, UnavailableError, UnexpectedResponseError, } from "./errors.js";
import { quoted } from "./names.js";
/** The field of a response that tells whether the operation succeeded. */
const OUTCOMES = { acquire: "acquired", extend: "extended", release: "released" };
/** A field that only the successful responses to the other operations have. */
const RESULTS = { status: "locked", list: "locks", revoke: "holders" };
/** The class of each code. */
export const CLASSES = new Map([
    ["contended", ContendedError],
    ["queue_full", ContendedError],
    ["held_by_another", NotHeldError],
    ["not_held", NotHeldError],
    ["revoked", NotHeldError],
    // The lock is still held.
    ["step_outdated", EverlockError],
    ["not_a_lock", InvalidRequestError],
    ["invalid_request", InvalidRequestError],
    ["body_too_large", InvalidRequestError],
    ["unsupported_media_type", InvalidRequestError],
    ["headers_too_large", InvalidRequestError],
    ["unauthenticated", AuthenticationError],
    ["licence_invalid", AuthenticationError],
    ["forbidden", AuthenticationError],
    ["too_many_requests", RateLimitedError],
    ["allowance_used", RateLimitedError],
    ["unavailable", UnavailableError],
    ["draining", UnavailableError],
    ["auth_unavailable", UnavailableError],
    ["licence_unavailable", UnavailableError],
    ["request_timeout", UnavailableError],
    ["internal", UnavailableError],
]);
/** Returns the body of a successful operation, or throws the error that the response stands for, which names the request. */
export function read(operation, uuid, response, request) {
    const { status, headers, text } = response;
    const json = parse(text);
    const outcome = hasOutcome(operation) ? json?.[OUTCOMES[operation]] : outcomeOf(json, RESULTS[operation]);
    if (json !== undefined && outcome === true && status === 200 && (operation !== "acquire" || isGrant(json, uuid))) {
        return json;
    }
    const body = outcome === false ? json : undefined;
    const fallback = codeOf(status, operation, body !== undefined);
    const code = typeof body?.["code"] === "string" ? body["code"] : fallback;
    const kind = CLASSES.get(code) ?? CLASSES.get(fallback) ?? UnexpectedResponseError;
    const message = typeof json?.["message"] === "string" ? json["message"] : notFromApi(response);
    const retryAfter = body?.["retryAfter"];
    const isOfGateway = status === 502 || status === 504;
    throw new kind(code, `${heldBy(body) ?? message} (${request})`, {
        status,
        body,
        requestId: headers.get("x-request-id") ?? undefined,
        retryAfterMs: typeof retryAfter === "number" ? retryAfter : retryAfterMs(headers),
        // Without a quorum, the server itself releases what an acquire has taken. 502 and 504 are a load balancer's.
        ambiguous: body === undefined || (kind === UnavailableError && (operation !== "acquire" || code === "internal" || isOfGateway)),
    });
}
/** The message for a refusal that names the holder. */
export function heldBy(body) {
    const { code, holder, retryAfter } = body ?? {};
    if (code !== "contended" || typeof holder !== "string" || holder === "") {
        return undefined;
    }
    const rest = typeof retryAfter === "number" ? `: its lease ends in ${retryAfter} ms at the latest, unless it is renewed` : "";
    return `the lock is held by ${quoted(holder)}${rest}`;
}
function parse(text) {
    try {
        const value = JSON.parse(text);
        return typeof value === "object" && value !== null ? value : undefined;
    }
    catch {
        return undefined;
    }
}
function notFromApi({ status, headers }) {
    const type = headers.get("content-type") ?? "no content type";
    return `the response is not from the lock API: status ${status}, ${type}`;
}
function hasOutcome(operation) {
    return operation in OUTCOMES;
}
/** The outcome of an operation whose responses have no field for it. Undefined if another server responded. */
function outcomeOf(body, result) {
    if (typeof body?.[result] === "boolean" || Array.isArray(body?.[result])) {
        return true;
    }
    return typeof body?.["code"] === "string" ? false : undefined;
}
/** Whether this grants a lock to this uuid. A cached response contains another uuid. */
function isGrant(body, uuid) {
    const config = body["config"];
    return typeof config?.lease === "number" && config.uuid === uuid;
}
/** The code of a response without one: from another server with this API, or from a load balancer. */
function codeOf(status, operation, isAnswer) {
    if (isAnswer && hasOutcome(operation) && [200, 404, 409].includes(status)) {
        const notHeld = status === 409 ? "held_by_another" : "not_held";
        return operation === "acquire" ? "contended" : notHeld;
    }
    const codes = {
        400: "invalid_request",
        401: "unauthenticated",
        403: "forbidden",
        408: "request_timeout",
        413: "body_too_large",
        415: "unsupported_media_type",
        429: "too_many_requests",
        431: "headers_too_large",
        500: "internal",
    };
    return codes[status] ?? (status > 500 ? "unavailable" : "unexpected_response");
}
/**
 * The milliseconds in a `Retry-After` header, which contains seconds or a date. A date is compared
 * with the server's own clock, the header `Date`.
 */
function retryAfterMs(headers) {
    const header = headers.get("retry-after")?.trim() ?? "";
    if (/^\d+$/.test(header)) {
        return Number(header) * 1_000;
    }
    const date = Date.parse(header);
    if (Number.isNaN(date)) {
        return undefined;
    }
    const present = Date.parse(headers.get("date") ?? "");
    return Math.max(date - (Number.isNaN(present) ? Date.now() : present), 0);
}
