"use strict";
/**
 * Names the forward proxy of the environment in errors. The runtime decides whether `fetch` uses it, and does not say
 * so. No text has its user or password.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.forwardProxyHint = forwardProxyHint;
/** The end of a message about a request that got no answer from this endpoint. Empty without a forward proxy. */
function forwardProxyHint(endpoint) {
    const { process } = globalThis;
    // Deno would ask the user for permission to read the variables.
    if (process?.env === undefined || "Deno" in globalThis || !/^https?:/i.test(endpoint)) {
        return "";
    }
    const { env, execArgv = [] } = process;
    const isBun = process.versions?.bun !== undefined;
    const flags = [...execArgv, ...(env["NODE_OPTIONS"] ?? "").split(" ")];
    if (!isBun && env["NODE_USE_ENV_PROXY"] !== "1" && !flags.includes("--use-env-proxy")) {
        return "";
    }
    const { protocol, hostname } = new URL(endpoint);
    const names = [`${protocol.slice(0, -1)}_proxy`, ...(isBun ? ["all_proxy"] : [])];
    const variable = names.flatMap((name) => [name, name.toUpperCase()]).find((name) => env[name]);
    // Both runtimes ignore NO_PROXY beside no_proxy.
    const exceptions = env["no_proxy"] ? "no_proxy" : "NO_PROXY";
    const isExempt = (env[exceptions] ?? "").split(",").some((host) => [hostname, "*"].includes(host.trim()));
    if (variable === undefined || isExempt) {
        return "";
    }
    const address = (env[variable] ?? "").replace(/^(.*@|\w+:\/\/)/s, "").replace(/[/?#].*/s, "");
    return `. The request may have gone to the forward proxy ${address} in ${variable}: to connect without it, add ${hostname} to ${exceptions}`;
}
