/** Tells a TLS handshake that fails for a wrong setting from an outage. The codes are those of Node.js and Bun. */
import { UnavailableError } from "./errors.js";
/** What the user must change, if a connection has failed with this code for a wrong setting. */
export declare function remedyFor(code: string): string | undefined;
/** The last handshake with each endpoint has failed. It is an outage until the retries end, since a load balancer may have other proxies. */
export declare class HandshakesFailed extends UnavailableError {
}
/** The error for the caller, once the retries have ended with this one. */
export declare function lastingError(error: unknown): unknown;
