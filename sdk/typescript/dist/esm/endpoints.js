/** The URLs of the proxies. A client uses one of them until it fails, and then the next. */
import { ConfigurationError } from "./errors.js";
import { isText } from "./names.js";
/** Commas or white space before the next URL. Without its first part, a search would begin again at each of them. */
const SEPARATOR = /(?<![\s,])[\s,]+(?=https?:\/\/)/i;
/** A URL that has nothing but a comma after its host. That comma is no part of a path. */
const LIST_OF_ONE = /^https?:\/\/[^/,]*\/?,$/i;
const REDIS = /^\s*(redis|valkey)s?(\+[a-z]+)*:\/\//i;
/** The endpoints of one client. */
export class Endpoints {
    #urls;
    /** The URLs whose last TLS handshake has failed for a wrong setting. */
    #withoutHandshake = new Set();
    #index = 0;
    /** Throws a {@link ConfigurationError} unless the text has one or more valid URLs. */
    constructor(given) {
        refuseRedisUrl(given);
        const texts = String(given).trim().split(SEPARATOR);
        const isList = texts.length > 1 || texts.some((text) => LIST_OF_ONE.test(text));
        this.#urls = [...new Set(texts.map((text) => checked(isList ? text.replace(/(?<![\s,])[\s,]+$/, "") : text)))];
    }
    /** The URL for the next request, without a slash at its end. */
    get current() {
        return this.#urls[this.#index] ?? "";
    }
    /** The number of URLs. */
    get count() {
        return this.#urls.length;
    }
    /** Whether a setting must change before any of the URLs works. */
    get haveAllHandshakesFailed() {
        return this.#withoutHandshake.size === this.#urls.length;
    }
    /** Records whether the last connection to this URL has failed for a wrong setting. */
    setHandshakeFailed(url, hasFailed) {
        this.#withoutHandshake[hasFailed ? "add" : "delete"](url);
    }
    /** Moves on from this URL, unless the failure of another request has done so. */
    avoid(url) {
        if (url === this.current) {
            this.#index = (this.#index + 1) % this.#urls.length;
        }
    }
}
/** Throws a {@link ConfigurationError} that names the package for this URL, unless it is not one of Redis. */
export function refuseRedisUrl(given) {
    if ((isText(given) || Array.isArray(given)) && REDIS.test(String(given))) {
        // The URL is not shown, since it may contain a password.
        throw new ConfigurationError("@everlock/client takes the URL of everlock's proxy, not that of Redis. To use Redis without a proxy, install @everlock/node, and import Everlock from there");
    }
}
function checked(given) {
    let url;
    try {
        url = new URL(given);
    }
    catch {
        // The text is not shown, since it may contain a password.
        throw new ConfigurationError("endpoint is not a valid URL: it takes one such as http://127.0.0.1:8080");
    }
    if (!["http:", "https:"].includes(url.protocol) || url.search !== "" || url.hash !== "" || url.username !== "") {
        throw new ConfigurationError("endpoint takes an http or https URL without user, query and fragment");
    }
    return `${url.origin}${url.pathname}`.replace(/(?<!\/)\/+$/, "");
}
