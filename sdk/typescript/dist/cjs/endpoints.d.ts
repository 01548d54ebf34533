/** The URLs of the proxies. A client uses one of them until it fails, and then the next. */
/** The endpoints of one client. */
export declare class Endpoints {
    #private;
    /** Throws a {@link ConfigurationError} unless the text has one or more valid URLs. */
    constructor(given: string);
    /** The URL for the next request, without a slash at its end. */
    get current(): string;
    /** The number of URLs. */
    get count(): number;
    /** Whether a setting must change before any of the URLs works. */
    get haveAllHandshakesFailed(): boolean;
    /** Records whether the last connection to this URL has failed for a wrong setting. */
    setHandshakeFailed(url: string, hasFailed: boolean): void;
    /** Moves on from this URL, unless the failure of another request has done so. */
    avoid(url: string): void;
}
/** Throws a {@link ConfigurationError} that names the package for this URL, unless it is not one of Redis. */
export declare function refuseRedisUrl(given: unknown): void;
