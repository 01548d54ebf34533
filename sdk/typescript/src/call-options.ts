/**
 * Reads the options of a call, once.
 *
 * Invariant: a call works only with its own copy, so the caller may change or reuse the object at once. The copy has no
 * `null`, and nothing in it can throw later.
 */

import { InvalidRequestError } from "./errors.js";
import { checkNames, describe, isGiven, isText } from "./names.js";
import { stepOf } from "./operations.js";
import type { Abortable } from "./types.js";
import { CALLS } from "./warnings.js";

/** A method that takes options. `lock` also stands for `withLock`. */
export type Method = Exclude<keyof typeof CALLS, "the client" | "retry">;

type Copy = Record<string, unknown>;

/** All methods refuse a wrong name, also one that they don't use. */
const OF_A_LOCK = ["key", "also", "uuid", "note"];
const NAMES = Object.fromEntries(Object.entries(CALLS).map(([call, known]) =>
  [call, [...new Set([...(call === "list" ? [] : OF_A_LOCK), ...Object.keys(known)])]])) as Record<Method, string[]>;
/** The options that may be more than a string, a number or a boolean. Each has its own check. */
const CHECKED_APART: ReadonlySet<string> = new Set([...OF_A_LOCK, "prefix", "signal"]);

/** Throws an {@link InvalidRequestError} if the options name no lock, or have a value that no request can carry. */
export function copyOf<T extends object>(method: Method, options: T): T {
  if (typeof options !== "object" || options === null) {
    const example = method === "list" ? '{ prefix: "jobs:" }' : '{ key: "report" }';
    throw invalid(`the options are ${describe(options)}: the method takes an object such as ${example}`);
  }
  const copy: Copy = {};
  // The options may be inherited, as those of a `Lock` are.
  for (const name of NAMES[method]) {
    const value = name === "step" ? stepOf(options) : (options as Copy)[name];
    if (isGiven(value)) {
      copy[name] = CHECKED_APART.has(name) ? value : checkedValue(name, value);
    }
  }
  signalOf(copy);
  if (method === "list") {
    fixPrefix(copy);
  } else {
    fixNames(copy);
  }
  if ((method === "extend" || method === "release") && copy["uuid"] === undefined) {
    throw invalid(`uuid is missing: ${method} takes the one in the config of the acquire, or that of the Lock`);
  }
  return copy as T;
}

/** The signal in these options, if they have one. Throws an {@link InvalidRequestError} if it is something else. */
export function signalOf(options: Abortable | null | undefined): AbortSignal | undefined {
  const signal = options?.signal ?? undefined;
  if (signal !== undefined && !isSignal(signal)) {
    throw invalid(`signal is ${describe(signal)}: it takes an AbortSignal, such as the property signal of an AbortController`);
  }
  return signal;
}

/** `instanceof` would refuse the signals of another realm, such as those of jsdom. */
function isSignal({ addEventListener, removeEventListener, throwIfAborted }: AbortSignal): boolean {
  return typeof addEventListener === "function" && typeof removeEventListener === "function" && typeof throwIfAborted === "function";
}

function checkedValue(name: string, value: unknown): unknown {
  if (typeof value !== "number" && typeof value !== "boolean" && typeof value !== "string") {
    throw invalid(`${name} is ${describe(value)}: convert it to the number, boolean or string that this option takes`);
  }
  return value;
}

/** Checks the names, and replaces those that can change, such as a URL, by their texts. */
function fixNames(copy: Copy): void {
  checkNames(copy);
  const { key, also, uuid, note } = copy;
  copy["key"] = fixed(key);
  if (Array.isArray(also)) {
    copy["also"] = also.map(fixed);
  }
  if (uuid !== undefined) {
    copy["uuid"] = String(uuid);
  }
  if (note !== undefined) {
    copy["note"] = String(note);
  }
}

function fixPrefix(copy: Copy): void {
  const { prefix = "" } = copy;
  if (!isText(prefix)) {
    throw invalid(`prefix is ${describe(prefix)}: it takes a string`);
  }
  copy["prefix"] = "" + prefix;
}

/** The text of a key is what `+` makes of it, which may differ from `String`. */
function fixed(key: unknown): unknown {
  return typeof key === "object" ? "" + key : key;
}

function invalid(message: string): InvalidRequestError {
  return new InvalidRequestError("invalid_request", message);
}
