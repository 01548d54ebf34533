/**
 * Names the forward proxy of the environment in errors. The runtime decides whether `fetch` uses it, and does not say
 * so. No text has its user or password.
 */
/** The end of a message about a request that got no answer from this endpoint. Empty without a forward proxy. */
export declare function forwardProxyHint(endpoint: string): string;
