/** Tells a TLS handshake that fails for a wrong setting from an outage. The codes are those of Node.js and Bun. */
import { ConfigurationError, UnavailableError } from "./errors.js";
/** Parts of codes, and the remedy for each. */
const REMEDIES = [
    [/ALTNAME_INVALID/, "put a host name of the proxy's certificate into the endpoint"],
    [/CERT_HAS_EXPIRED|CERT_NOT_YET_VALID/, "renew the proxy's certificate, or correct this machine's clock"],
    [/SELF_SIGNED_CERT|UNABLE_TO_GET_ISSUER_CERT|UNABLE_TO_VERIFY_LEAF|CERT_SIGNATURE_FAILURE/, "name the certificate of the proxy's authority in NODE_EXTRA_CA_CERTS"],
    [/ALERT_CERTIFICATE_REQUIRED|ALERT_UNKNOWN_CA/, "give the option fetch a dispatcher with a client certificate that the server accepts"],
    [/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/, "give the proxy's port for TLS, or write http for https if it has none"],
];
/** What the user must change, if a connection has failed with this code for a wrong setting. */
export function remedyFor(code) {
    return REMEDIES.find(([pattern]) => pattern.test(code))?.[1];
}
/** The last handshake with each endpoint has failed. It is an outage until the retries end, since a load balancer may have other proxies. */
export class HandshakesFailed extends UnavailableError {
}
/** The error for the caller, once the retries have ended with this one. */
export function lastingError(error) {
    return error instanceof HandshakesFailed ? new ConfigurationError(error.message, { cause: error.cause }) : error;
}
