"use strict";
/**
 * Calls the global `fetch`, and keeps that of Node.js from using HTTP/2.
 *
 * With HTTP/2, all requests share one connection, and an abort does not close it. If it goes silent, each further renewal
 * is sent on it, too, and the lock is lost. With HTTP/1.1, a request never gets the connection of an unanswered one.
 *
 * Invariant: requests still pass the program's global dispatcher, which may have a forward proxy, a certificate or mocks.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.globalFetch = globalFetch;
/** Where all copies of undici, the library behind that `fetch`, keep the global dispatcher. */
const CURRENT = Symbol.for("undici.globalDispatcher.2");
/** The same for a `fetch` of undici 7 or earlier, with which a program may have replaced the global one. */
const EARLIER = Symbol.for("undici.globalDispatcher.1");
const dispatchers = globalThis;
const HTTP_1 = {
    get isMockActive() {
        return dispatchers[CURRENT].isMockActive;
    },
    dispatch: (options, handler) => dispatchers["onRequestStart" in handler ? CURRENT : EARLIER].dispatch({ ...options, allowH2: false }, handler),
};
/** The global function is looked up for each call, since frameworks and tests replace it. */
function globalFetch(url, init) {
    // Node.js uses HTTP/2 only with TLS.
    const mayShare = url.startsWith("https:") && CURRENT in globalThis;
    return globalThis.fetch(url, mayShare ? { dispatcher: HTTP_1, ...init } : init);
}
