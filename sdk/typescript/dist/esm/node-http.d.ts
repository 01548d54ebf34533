/**
 * Sends requests with `node:http` and `node:https`, which need less CPU than the `fetch` of Node.js.
 *
 * Invariants:
 * - Nothing is imported from Node.js, not even a type, so that bundlers and browsers can load this file.
 * - A request is sent at most once, also if a kept connection turns out to be closed. The server may have executed it.
 * - A request never waits for the connection of another one. An idle connection does not keep the process alive.
 */
import type { Transport } from "./transport.js";
/** Throws a {@link ConfigurationError} if the runtime does not offer the modules. */
export declare function nodeTransport(given: Headers): Transport;
