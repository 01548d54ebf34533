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
import type { Answer } from "./response.js";
import type { Transport } from "./transport.js";

/** As in `fetch`. Without this limit, an acquire would spend its whole wait on a host that is down. */
const CONNECT_WITHIN = 10_000;
/** The times are those of `fetch`. `timeout` closes only idle connections, before most servers do. */
const AGENT = { keepAlive: true, keepAliveMsecs: 60_000, timeout: 4_000, maxFreeSockets: Infinity };

/** What this file uses of `node:http` and `node:https`. */
interface Http {
  readonly Agent: new (options: typeof AGENT) => object;
  request(options: object): Outgoing;
}

interface Outgoing {
  readonly reusedSocket: boolean;
  on(event: "response", listener: (response: Incoming) => void): this;
  on(event: "error" | "finish" | "close", listener: (error: unknown) => void): this;
  end(body: string): void;
  destroy(error?: Error): void;
}

interface Incoming {
  readonly statusCode: number;
  readonly headers: Readonly<Record<string, string | undefined>>;
  setEncoding(encoding: "utf8"): void;
  on(event: "data", listener: (chunk: string) => void): this;
  on(event: "error" | "end", listener: (error: unknown) => void): this;
}

type Load = (name: string) => Http;

/** A module, and its open connections. */
interface Pool {
  readonly http: Http;
  readonly agent: object;
}

/** All clients share their connections, as with `fetch`. */
const pools: { http?: Pool; https?: Pool } = {};

/** Throws a {@link ConfigurationError} if the runtime does not offer the modules. */
export function nodeTransport(given: Headers): Transport {
  const load = (globalThis as { process?: { getBuiltinModule?: Load } }).process?.getBuiltinModule;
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
    const answer = new Promise<Answer>((resolve, reject) => {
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
function withoutBrackets(hostname: string): string {
  return hostname.startsWith("[") ? hostname.slice(1, -1) : hostname;
}

function poolOf(url: string, load: Load): Pool {
  const scheme = url.startsWith("https:") ? "https" : "http";
  return (pools[scheme] ??= newPool(load(`node:${scheme}`)));
}

function newPool(http: Http): Pool {
  return { http, agent: new http.Agent(AGENT) };
}

function limitConnecting(request: Outgoing): void {
  const cancel = timer(CONNECT_WITHIN, false, () => {
    request.destroy(Object.assign(new Error(`no connection within ${CONNECT_WITHIN} ms`), { code: "ETIMEDOUT" }));
  });
  // A request is finished when it is written, so after the handshakes.
  request.on("finish", cancel).on("close", cancel);
}

function collect(response: Incoming, resolve: (answer: Answer) => void, reject: (error: unknown) => void): void {
  const headers = { get: (name: string) => response.headers[name] ?? null };
  let text = "";
  response.setEncoding("utf8");
  response.on("data", (chunk) => {
    text += chunk;
  });
  response.on("end", () => resolve({ status: response.statusCode, headers, text }));
  response.on("error", reject);
}
