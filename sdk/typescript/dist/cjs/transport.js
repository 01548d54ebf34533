"use strict";
/** Sends one request to the lock API and waits for its response. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.post = post;
exports.isCut = isCut;
exports.fetchTransport = fetchTransport;
exports.withoutCache = withoutCache;
const abort_js_1 = require("./abort.js");
const clock_js_1 = require("./clock.js");
const errors_js_1 = require("./errors.js");
const handshakes_js_1 = require("./handshakes.js");
const response_js_1 = require("./response.js");
/** No gateway has a shorter timeout, in milliseconds. */
const SHORTEST_CUT = 1_000;
/**
 * Sends a request. Rejects with the signal's reason if the signal is aborted, and with an
 * {@link EverlockError} if the operation failed. After a failure of the server, later requests use the next one.
 *
 * @param slowMs - They also do so if there is no response within this time.
 */
async function post(target, operation, fields, timeoutMs, signal, slowMs = timeoutMs) {
    signal?.throwIfAborted();
    const endpoint = target.endpoints.current;
    const request = `${operation}${fields.key === undefined ? "" : ` of ${JSON.stringify(fields.key)}`} at ${endpoint}`;
    let exchange;
    let isAborted = false;
    let giveUp = () => { };
    const abort = () => {
        isAborted = true;
        giveUp();
    };
    const stopListening = signal && (0, abort_js_1.onAbort)(signal, abort);
    const cancelSlow = (0, clock_js_1.timer)(slowMs, false, () => target.endpoints.avoid(endpoint));
    const cancelTimeout = (0, clock_js_1.timer)(timeoutMs, true, abort);
    const sentAt = (0, clock_js_1.now)();
    try {
        const response = await new Promise((resolve, reject) => {
            // Some implementations of `fetch` ignore their signal, so an abort does not wait for the answer.
            giveUp = reject;
            exchange = target.transport(`${endpoint}/lock/${operation}`, JSON.stringify(fields), operation);
            exchange.answer.then(resolve, reject);
        });
        target.endpoints.setHandshakeFailed(endpoint, false);
        const body = (0, response_js_1.read)(operation, fields.uuid, response, request);
        return { body, sentAt, handledMs: handledMs(response.headers) };
    }
    catch (error) {
        signal?.throwIfAborted();
        const isAnswer = error instanceof errors_js_1.EverlockError && !error.ambiguous && !(error instanceof errors_js_1.UnavailableError);
        const isGatewayTimeout = isCut(error, sentAt, Number(fields["wait"])) && error.status !== undefined;
        if (!isAnswer && !isControlFlow(error) && !isGatewayTimeout) {
            target.endpoints.avoid(endpoint);
        }
        if (isAborted) {
            throw new errors_js_1.TimeoutError(timeoutMs, request);
        }
        if (error instanceof errors_js_1.EverlockError || isControlFlow(error)) {
            throw error;
        }
        throw connectionError(target.endpoints, endpoint, error, request);
    }
    finally {
        if (isAborted) {
            exchange?.cancel();
        }
        cancelTimeout();
        cancelSlow();
        stopListening?.();
    }
}
/** Whether a request has waited, and has ended early without an answer, as at the timeout of a gateway. */
function isCut(error, sentAt, waitMs) {
    const took = (0, clock_js_1.elapsedSince)(sentAt);
    return error instanceof errors_js_1.UnavailableError && error.body === undefined && SHORTEST_CUT <= took && took < waitMs;
}
/** Sends requests with a `fetch`. */
function fetchTransport(fetch, headers) {
    const send = async (url, body, operation, signal) => {
        const response = await fetch(url, {
            method: "POST",
            headers,
            body,
            signal,
            // Keys are not sent to another address.
            redirect: "manual",
            // Browsers complete a release even if its page is closed. With `false`, Bun would close the connection.
            ...(operation === "release" && { keepalive: true }),
        });
        return { status: response.status, headers: response.headers, text: await response.text() };
    };
    return (url, body, operation) => {
        const controller = new AbortController();
        return { answer: send(url, body, operation, controller.signal), cancel: () => controller.abort() };
    };
}
/**
 * Adds the option `cache: "no-store"` to all requests. Next.js 14 otherwise caches them by URL and
 * body. Cloudflare Workers before November 2024 and some polyfills reject the option: they get the
 * same request without it.
 */
function withoutCache(fetch) {
    let isSupported = true;
    return async (input, init) => {
        if (isSupported) {
            try {
                // The option comes first, since V8 is slow to add a field to a copy.
                return await fetch(input, { cache: "no-store", ...init });
            }
            catch (error) {
                if (!isAboutCache(error, input)) {
                    throw error;
                }
                isSupported = false;
            }
        }
        return fetch(input, init);
    };
}
function connectionError(endpoints, endpoint, cause, request) {
    const code = systemCode(cause);
    const remedy = (0, handshakes_js_1.remedyFor)(code ?? "");
    endpoints.setHandshakeFailed(endpoint, remedy !== undefined);
    const Kind = endpoints.haveAllHandshakesFailed ? handshakes_js_1.HandshakesFailed : errors_js_1.UnavailableError;
    const advice = remedy ?? "check the endpoint, and that the proxy runs";
    const message = `the connection failed${code === undefined ? "" : ` with ${code}`}: ${advice} (${request})`;
    // Without a handshake, the request has not reached the server.
    return new Kind("unavailable", message, { ambiguous: remedy === undefined, cause });
}
/** A code such as ECONNREFUSED, for a message. The text of the error may contain headers. */
function systemCode(error) {
    const { code, cause, message } = (error ?? {});
    const found = cause?.code ?? code;
    // `node:https` has this code for all errors of OpenSSL during a write.
    if (found === "EPROTO" && /wrong version number|packet length too long/.test(String(message))) {
        return "ERR_SSL_WRONG_VERSION_NUMBER";
    }
    return typeof found === "string" ? found : undefined;
}
/** Whether an error is about the option `cache`, and not about a host with such a name. */
function isAboutCache(error, url) {
    const message = String(error?.message);
    return !isControlFlow(error) && message.replaceAll(new URL(url).hostname, "").includes("cache");
}
/** Next.js throws errors with a `digest` to control how a page is rendered, and has to catch them. */
function isControlFlow(error) {
    return typeof error === "object" && error !== null && "digest" in error;
}
/** The proxy's own duration in the header `Server-Timing`, which may contain others. */
function handledMs(headers) {
    const found = /(?:^|,)\s*everlock\s*;\s*dur=([0-9]+)\s*(?:,|$)/.exec(headers.get("server-timing") ?? "");
    return found === null ? undefined : Number(found[1]);
}
