/** The options of a client, and their checks. The library checks the URLs and the other settings of the connections. */

import { resolve } from "node:path";
import { env } from "node:process";
import { ConfigurationError } from "../../typescript/src/errors.js";
import { describe, isGiven } from "../../typescript/src/names.js";
import type { ClientOptions as HttpOptions } from "../../typescript/src/types.js";
import { CLIENT, type Synonyms } from "../../typescript/src/warnings.js";
import type { CredentialsProvider } from "./credentials.js";

/** One URL for each Redis server. A text may have several, separated by commas. */
export type Urls = string | URL | readonly (string | URL)[];

/**
 * The options of a client. It also takes those of the HTTP client, so that a program changes only its import and its
 * address. Of these, `fetch`, `nodeHttp`, `headers` and `timeoutMs` have no effect.
 */
export interface ClientOptions extends Omit<HttpOptions, "endpoint" | "apiKey" | "retry"> {
  /** The URLs of Redis, such as `redis://127.0.0.1:6379?init=30s`. */
  readonly endpoint: Urls;
  /** It has no effect without a proxy. A client that has one needs the key's `identity`. */
  readonly apiKey?: string | undefined;
  /** With `false`, a wait does not outlast an outage of Redis. Other values have no effect. */
  readonly retry?: HttpOptions["retry"];
  /** The identity of the API key whose locks this client shares. Default `anonymous`, as on a proxy without keys. */
  readonly identity?: string | undefined;
  /** The start of all keys in Redis. Default `Evermind`. With `""`, a key is the name of its lock, as in node-redlock. */
  readonly globalPrefix?: string | undefined;
  /** Milliseconds within which each server must respond. Default 300. */
  readonly nodeTimeoutMs?: number | undefined;
  /** Milliseconds for which a request retries in an outage, within its wait. By default, that is the whole wait, and 1500 with `wait: 0`. */
  readonly patienceMs?: number | undefined;
  /** A file with the password of the servers. It is read again for each new connection. */
  readonly passwordFile?: string | undefined;
  /**
   * For tokens that expire. It is called for each new connection and every five seconds, so it should keep a token until
   * that is about to expire. It is not used for a URL with a password.
   */
  readonly credentials?: CredentialsProvider | undefined;
  /** A PEM file with the certificate authorities for `rediss://`. By default, those of the system count. */
  readonly caFile?: string | undefined;
  /** A PEM file with the client's certificate. It needs `keyFile`. */
  readonly certFile?: string | undefined;
  /** A PEM file with the key of `certFile`. */
  readonly keyFile?: string | undefined;
}

/** Each option, with the names that other clients have for it. */
export const OPTIONS: Synonyms<ClientOptions> = {
  ...CLIENT,
  endpoint: `${CLIENT.endpoint} urls nodes redis`,
  identity: "",
  globalPrefix: "",
  nodeTimeoutMs: "commandtimeout",
  patienceMs: "",
  passwordFile: "",
  credentials: "credentialsprovider",
  caFile: "ca",
  certFile: "cert",
  keyFile: "",
};

/** A hundred years, which is the addon's longest wait. JSON has no `Infinity`. */
export const FOREVER: number = 100 * 365 * 86_400_000;

/** Other commas belong to a password, or to the hosts of one URL. Without its first part, a search would begin again at each space. */
const BETWEEN_URLS = /(?<![,\s])[,\s]+(?=[a-z+]+:\/\/)/i;
const MEMORY = "memory://";
const EXAMPLE = "redis://127.0.0.1:6379?init=30s";
const OWN_CONNECTIONS = "The client opens its own connections";
/** A worker thread has a `process.env` of its own, which the library can't read. */
const VARIABLES = ["EVERLOCK_API_KEY", "EVERMIND_API_KEY", "EVERLOCK_GLOBAL_PREFIX"];
/** Options of Redis clients. To ignore one would choose other locks or another login, or drop the encryption. */
const IN_THE_URL = {
  username: "redis://USER:PASSWORD@HOST",
  password: "redis://USER:PASSWORD@HOST, or use passwordFile or credentials",
  db: "redis://HOST:PORT/DB",
  database: "redis://HOST:PORT/DB",
  tls: "rediss://HOST:PORT, and see caFile, certFile and keyFile",
};

/** The options that the two arguments of the constructor stand for. */
export function optionsOf(first: Urls | ClientOptions, rest: Partial<ClientOptions> | null | undefined): ClientOptions {
  if (isGiven(rest) && isUrls(rest)) {
    throw new ConfigurationError("the second argument takes the options: pass several URLs as an array in the first one");
  }
  if (!isUrls(first)) {
    if (!isGiven(first.endpoint)) {
      // This may be a Redis client, or its options.
      throw new ConfigurationError(`the option endpoint is missing: it takes a string such as ${EXAMPLE}. ${OWN_CONNECTIONS}`);
    }
    if (isGiven(rest)) {
      throw new ConfigurationError("both arguments are options: put all options into one object");
    }
    return first;
  }
  if (isGiven(rest?.endpoint)) {
    throw new ConfigurationError("the client has both a URL and the option endpoint: remove one of the two");
  }
  return { ...rest, endpoint: first };
}

function isUrls(value: unknown): value is Urls {
  return typeof value !== "object" || value === null || Array.isArray(value) || value instanceof URL;
}

/** The fields of `Options` in `sdk/binding/src/calls/client.rs`. For locks in memory, `urls` is null. */
export function nativeOptions(options: ClientOptions): { readonly urls: string[] | null } {
  const { globalPrefix, identity, nodeTimeoutMs, certFile, keyFile } = options;
  const patienceMs = options.patienceMs === Infinity ? FOREVER : options.patienceMs;
  const urls = urlsOf(options.endpoint);
  for (const [name, value] of Object.entries({ nodeTimeoutMs, patienceMs })) {
    if (isGiven(value) && !(Number.isSafeInteger(value) && value >= 0)) {
      throw new ConfigurationError(`${name} is ${describe(value)}: it takes a whole number of milliseconds`);
    }
  }
  for (const [name, value] of Object.entries({ globalPrefix, identity })) {
    if (isGiven(value) && typeof value !== "string") {
      throw new ConfigurationError(`${name} is ${describe(value)}: it takes a string`);
    }
  }
  for (const [name, form] of Object.entries(IN_THE_URL)) {
    if (Reflect.get(options, name)) {
      throw new ConfigurationError(`${name} is not an option of the client, but a part of the URL: write ${form}`);
    }
  }
  if (globalPrefix === ":none") {
    throw new ConfigurationError('globalPrefix must be "" for keys without a prefix: only the command takes ":none"');
  }
  if (isGiven(certFile) !== isGiven(keyFile)) {
    throw new ConfigurationError("a client certificate needs both certFile and keyFile");
  }
  checkCredentials(options);
  checkIdentity(options, urls);
  const hasCredentials = isGiven(options.credentials);
  const files = (["passwordFile", "caFile", "certFile", "keyFile"] as const).map((name) => [name, pathOf(name, options[name])]);
  const variables = Object.fromEntries(VARIABLES.map((name) => [name, env[name]]));
  return { urls, globalPrefix, identity, nodeTimeoutMs, patienceMs, hasCredentials, variables, ...Object.fromEntries(files) };
}

/** No error shows a URL, since it may contain a password. */
function urlsOf(given: unknown): string[] | null {
  const urls = [given].flat().flatMap((text: unknown) => {
    if (typeof text !== "string" && !(text instanceof URL)) {
      const remedy = typeof text === "object" && text !== null ? `. ${OWN_CONNECTIONS}` : "";
      throw new ConfigurationError(`the URL of Redis is ${describe(text)}: it takes a string such as ${EXAMPLE}${remedy}`);
    }
    return String(text).trim().split(BETWEEN_URLS);
  });
  if (urls.length === 0) {
    throw new ConfigurationError(`the array has no URL: it takes one for each Redis server, such as ${EXAMPLE}`);
  }
  if (urls.some((url) => /^https?:/i.test(url))) {
    throw new ConfigurationError(`@everlock/node takes the URL of Redis, such as ${EXAMPLE}. For that of a proxy, use @everlock/client`);
  }
  if (!urls.some((url) => url.toLowerCase().startsWith(MEMORY))) {
    return urls;
  }
  if (urls.length > 1 || urls[0] !== MEMORY) {
    throw new ConfigurationError(`for locks in memory, the URL must be exactly ${MEMORY}, without a host or another URL`);
  }
  return null;
}

/** No error shows the value, since it may be a password. */
function checkCredentials({ credentials, passwordFile }: ClientOptions): void {
  if (isGiven(credentials) && typeof credentials !== "function") {
    throw new ConfigurationError("credentials takes a function: a fixed password belongs into the URL or passwordFile");
  }
  if (isGiven(credentials) && isGiven(passwordFile)) {
    throw new ConfigurationError("credentials and passwordFile both give the password: remove one of the two");
  }
}

/** Over HTTP, the API key selects the identity. The library itself looks for a key in the variables. */
function checkIdentity({ apiKey, identity, globalPrefix }: ClientOptions, urls: readonly string[] | null): void {
  if (apiKey && !isGiven(identity) && globalPrefix !== "" && urls?.some((url) => /[?&]identity=/.test(url)) === false) {
    throw new ConfigurationError(
      "an API key is set, but has no effect without a proxy, so this client would share no lock with those that send " +
        'the key. To share theirs, give it identity: "ID", where ID is the identity of the key. For the locks of a ' +
        'proxy without API keys, give it identity: "anonymous"',
    );
  }
}

/** The file is read again later, when the process may have another working directory. */
function pathOf(name: string, path: unknown): string | undefined {
  if (isGiven(path) && (typeof path !== "string" || path === "" || path.includes("\n"))) {
    throw new ConfigurationError(`${name} takes the path of a file, as a string, and not its content`);
  }
  return typeof path === "string" ? resolve(path) : undefined;
}
