/**
 * Sends requests with `node:http` and `node:https`, which need less CPU than the `fetch` of Node.js.
 *
 * Invariants:
 * - Nothing is imported from Node.js, not even a type, so that bundlers and browsers can load this file.
 * - A request is sent at most once, also if a kept connection turns out to be closed. The server may have executed it.
 * - A request never waits for the connection of another one. An idle connection does not keep the process alive.
 */
import { timer } from "./clock.js";
import { ConfigurationError } from "./errors.js";
/** As in `fetch`. Without this limit, an acquire would spend its whole wait on a host that is down. */
const CONNECT_WITHIN = 10_000;
/** The times are those of `fetch`. `timeout` closes only idle connections, before most servers do. */
const AGENT = { keepAlive: true, keepAliveMsecs: 60_000, timeout: 4_000, maxFreeSockets: Infinity };
/** All clients share their connections, as with `fetch`. */
const pools = {};
/** Throws a {@link ConfigurationError} if the runtime does not offer the modules. */
export function nodeTransport(given) {
    const load = globalThis.process?.getBuiltinModule;
    if (load === undefined) {
        throw new ConfigurationError("nodeHttp needs the modules of Node.js, which this runtime lacks: remove the option to use fetch");
    }
    // `fetch` ignores a `Host`, too. It would change the name that the server's certificate must have.
    const headers = { ...Object.fromEntries([...given].filter(([name]) => name !== "host")), "accept-encoding": "identity" };
    return (url, body) => {
        const { http, agent } = poolOf(url, load);
        // Node.js would turn a URL into a dozen options, and copy them several times.
        const target = new URL(url);
        const [hostname, port] = [withoutBrackets(target.hostname), target.port === "" ? undefined : Number(target.port)];
        const request = http.request({ protocol: target.protocol, hostname, port, path: target.pathname, method: "POST", headers, agent });
        const answer = new Promise((resolve, reject) => {
            request.on("response", (response) => collect(response, resolve, reject)).on("error", reject);
        });
        if (!request.reusedSocket) {
            limitConnecting(request);
        }
        request.end(body);
        return { answer, cancel: () => request.destroy() };
    };
}
/** A URL has brackets around an IPv6 address. */
function withoutBrackets(hostname) {
    return hostname.startsWith("[") ? hostname.slice(1, -1) : hostname;
}
function poolOf(url, load) {
    const scheme = url.startsWith("https:") ? "https" : "http";
    return (pools[scheme] ??= newPool(load(`node:${scheme}`)));
}
function newPool(http) {
    return { http, agent: new http.Agent(AGENT) };
}
function limitConnecting(request) {
    const cancel = timer(CONNECT_WITHIN, false, () => {
        request.destroy(Object.assign(new Error(`no connection within ${CONNECT_WITHIN} ms`), { code: "ETIMEDOUT" }));
    });
    // A request is finished when it is written, so after the handshakes.
    request.on("finish", cancel).on("close", cancel);
}
function collect(response, resolve, reject) {
    const headers = { get: (name) => response.headers[name] ?? null };
    let text = "";
    response.setEncoding("utf8");
    response.on("data", (chunk) => {
        text += chunk;
    });
    response.on("end", () => resolve({ status: response.statusCode, headers, text }));
    response.on("error", reject);
}
