/**
 * Distributed locks on Redis with fencing tokens, which stay held while the event loop is blocked.
 *
 * @packageDocumentation
 */

// The names below replace those of the HTTP client.
export * from "../../typescript/src/index.js";
export { Everlock, Evermind } from "./client.js";
export type { Credentials, CredentialsProvider } from "./credentials.js";
export type { ClientOptions, Urls } from "./options.js";
