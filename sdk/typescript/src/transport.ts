/** Sends one request to the lock API and waits for its response. */

import { onAbort } from "./abort.js";
import { type Moment, elapsedSince, now, timer } from "./clock.js";
import type { Endpoints } from "./endpoints.js";
import { EverlockError, TimeoutError, UnavailableError } from "./errors.js";
import { HandshakesFailed, remedyFor } from "./handshakes.js";
import { type Answer, type Operation, read } from "./response.js";

/** No gateway has a shorter timeout, in milliseconds. */
const SHORTEST_CUT = 1_000;

/** A function like the global `fetch`. */
export type Fetch = (input: string, init: RequestInit) => Promise<Response>;

/** Posts a body once, with the client's headers, and follows no redirect. */
export type Transport = (url: string, body: string, operation: Operation) => Exchange;

/** A request in progress. It has no `AbortSignal`, which is costly to make in Node.js. */
export interface Exchange {
  readonly answer: Promise<Answer>;
  /** Closes the connection, so that the server stops waiting. */
  cancel(): void;
}

/** The servers, and the way to them. */
export interface Target {
  readonly endpoints: Endpoints;
  readonly transport: Transport;
}

/** The body of a request. */
export interface RequestBody {
  readonly key: string;
  /** Missing for `status`. */
  readonly uuid?: string;
  readonly also?: readonly string[] | undefined;
  readonly [name: string]: unknown;
}

/** The response to an operation that succeeded. */
export interface Reply<T> {
  readonly body: T;
  /** When the request was sent. */
  readonly sentAt: Moment;
  /** The milliseconds that the server took to handle the request, if it sent them. */
  readonly handledMs: number | undefined;
}

/**
 * Sends a request. Rejects with the signal's reason if the signal is aborted, and with an
 * {@link EverlockError} if the operation failed. After a failure of the server, later requests use the next one.
 *
 * @param slowMs - They also do so if there is no response within this time.
 */
export async function post<T>(
  target: Target,
  operation: Operation,
  fields: Partial<RequestBody>,
  timeoutMs: number,
  signal: AbortSignal | undefined,
  slowMs: number = timeoutMs,
): Promise<Reply<T>> {
  signal?.throwIfAborted();
  const endpoint = target.endpoints.current;
  const request = `${operation}${fields.key === undefined ? "" : ` of ${JSON.stringify(fields.key)}`} at ${endpoint}`;
  let exchange: Exchange | undefined;
  let isAborted = false;
  let giveUp = (): void => {};
  const abort = (): void => {
    isAborted = true;
    giveUp();
  };
  const stopListening = signal && onAbort(signal, abort);
  const cancelSlow = timer(slowMs, false, () => target.endpoints.avoid(endpoint));
  const cancelTimeout = timer(timeoutMs, true, abort);
  const sentAt = now();
  try {
    const response = await new Promise<Answer>((resolve, reject) => {
      // Some implementations of `fetch` ignore their signal, so an abort does not wait for the answer.
      giveUp = reject;
      exchange = target.transport(`${endpoint}/lock/${operation}`, JSON.stringify(fields), operation);
      exchange.answer.then(resolve, reject);
    });
    target.endpoints.setHandshakeFailed(endpoint, false);
    const body = read(operation, fields.uuid, response, request) as T;
    return { body, sentAt, handledMs: handledMs(response.headers) };
  } catch (error) {
    signal?.throwIfAborted();
    const isAnswer = error instanceof EverlockError && !error.ambiguous && !(error instanceof UnavailableError);
    const isGatewayTimeout = isCut(error, sentAt, Number(fields["wait"])) && error.status !== undefined;
    if (!isAnswer && !isControlFlow(error) && !isGatewayTimeout) {
      target.endpoints.avoid(endpoint);
    }
    if (isAborted) {
      throw new TimeoutError(timeoutMs, request);
    }
    if (error instanceof EverlockError || isControlFlow(error)) {
      throw error;
    }
    throw connectionError(target.endpoints, endpoint, error, request);
  } finally {
    if (isAborted) {
      exchange?.cancel();
    }
    cancelTimeout();
    cancelSlow();
    stopListening?.();
  }
}

/** Whether a request has waited, and has ended early without an answer, as at the timeout of a gateway. */
export function isCut(error: unknown, sentAt: Moment, waitMs: number): error is EverlockError {
  const took = elapsedSince(sentAt);
  return error instanceof UnavailableError && error.body === undefined && SHORTEST_CUT <= took && took < waitMs;
}

/** Sends requests with a `fetch`. */
export function fetchTransport(fetch: Fetch, headers: Headers): Transport {
  const send = async (url: string, body: string, operation: Operation, signal: AbortSignal): Promise<Answer> => {
    const response = await fetch(url, {
      method: "POST",
      headers,
      body,
      signal,
      // Keys are not sent to another address.
      redirect: "manual",
      // Browsers complete a release even if its page is closed. With `false`, Bun would close the connection.
      ...(operation === "release" && { keepalive: true }),
    });
    return { status: response.status, headers: response.headers, text: await response.text() };
  };
  return (url, body, operation) => {
    const controller = new AbortController();
    return { answer: send(url, body, operation, controller.signal), cancel: () => controller.abort() };
  };
}

/**
 * Adds the option `cache: "no-store"` to all requests. Next.js 14 otherwise caches them by URL and
 * body. Cloudflare Workers before November 2024 and some polyfills reject the option: they get the
 * same request without it.
 */
export function withoutCache(fetch: Fetch): Fetch {
  let isSupported = true;
  return async (input, init) => {
    if (isSupported) {
      try {
        // The option comes first, since V8 is slow to add a field to a copy.
        return await fetch(input, { cache: "no-store", ...init });
      } catch (error) {
        if (!isAboutCache(error, input)) {
          throw error;
        }
        isSupported = false;
      }
    }
    return fetch(input, init);
  };
}

function connectionError(endpoints: Endpoints, endpoint: string, cause: unknown, request: string): UnavailableError {
  const code = systemCode(cause);
  const remedy = remedyFor(code ?? "");
  endpoints.setHandshakeFailed(endpoint, remedy !== undefined);
  const Kind = endpoints.haveAllHandshakesFailed ? HandshakesFailed : UnavailableError;
  const advice = remedy ?? "check the endpoint, and that the proxy runs";
  const message = `the connection failed${code === undefined ? "" : ` with ${code}`}: ${advice} (${request})`;
  // Without a handshake, the request has not reached the server.
  return new Kind("unavailable", message, { ambiguous: remedy === undefined, cause });
}

/** A code such as ECONNREFUSED, for a message. The text of the error may contain headers. */
function systemCode(error: unknown): string | undefined {
  const { code, cause, message } = (error ?? {}) as { code?: unknown; cause?: { code?: unknown }; message?: unknown };
  const found = cause?.code ?? code;
  // `node:https` has this code for all errors of OpenSSL during a write.
  if (found === "EPROTO" && /wrong version number|packet length too long/.test(String(message))) {
    return "ERR_SSL_WRONG_VERSION_NUMBER";
  }
  return typeof found === "string" ? found : undefined;
}

/** Whether an error is about the option `cache`, and not about a host with such a name. */
function isAboutCache(error: unknown, url: string): boolean {
  const message = String((error as Partial<Error> | undefined)?.message);
  return !isControlFlow(error) && message.replaceAll(new URL(url).hostname, "").includes("cache");
}

/** Next.js throws errors with a `digest` to control how a page is rendered, and has to catch them. */
function isControlFlow(error: unknown): boolean {
  return typeof error === "object" && error !== null && "digest" in error;
}

/** The proxy's own duration in the header `Server-Timing`, which may contain others. */
function handledMs(headers: Answer["headers"]): number | undefined {
  const found = /(?:^|,)\s*everlock\s*;\s*dur=([0-9]+)\s*(?:,|$)/.exec(headers.get("server-timing") ?? "");
  return found === null ? undefined : Number(found[1]);
}
