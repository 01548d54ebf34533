/**
 * Calls the global `fetch`, and keeps that of Node.js from using HTTP/2.
 *
 * With HTTP/2, all requests share one connection, and an abort does not close it. If it goes silent, each further renewal
 * is sent on it, too, and the lock is lost. With HTTP/1.1, a request never gets the connection of an unanswered one.
 *
 * Invariant: requests still pass the program's global dispatcher, which may have a forward proxy, a certificate or mocks.
 */
/** The global function is looked up for each call, since frameworks and tests replace it. */
export declare function globalFetch(url: string, init: RequestInit): Promise<Response>;
