/**
 * The text before each key.
 *
 * A client neither corrects a prefix nor begins to follow the variable, since either would split locks that are in use.
 */

import { ConfigurationError } from "./errors.js";
import { describe, isGiven, isText } from "./names.js";

const VARIABLE = "EVERLOCK_PREFIX";

/** What a file of settings may leave in a value. `\s` has the byte order mark, and Unicode's white space but U+0085. */
const FLAWS: readonly (readonly [RegExp, string])[] = [
  [/(^|[\s\u0085])#/, "has a comment"],
  [/^[\s\u0085]|[\s\u0085]$/, "begins or ends with white space"],
  [/^(["']).*\1$/s, "is in quotes"],
];

/** What this file uses of the globals. A runtime may have any part of it. */
interface Runtime {
  readonly process?: { readonly env?: Readonly<Record<string, unknown>> };
  readonly Deno?: {
    readonly env?: { get(name: string): unknown };
    readonly permissions?: { querySync?(permission: { name: "env"; variable: string }): { readonly state: string } };
  };
}

interface Options {
  readonly prefix?: unknown;
}

/** It is empty, or ends with a colon. Throws a {@link ConfigurationError} if the prefix has a flaw. */
export function prefixOf({ prefix }: Options): string {
  if (isGiven(prefix) && !isText(prefix)) {
    throw new ConfigurationError(`prefix is ${describe(prefix)}: it takes a string`);
  }
  const text = String(prefix ?? "");
  if (text.trim() === "") {
    return "";
  }
  const flaw = flawOf(text);
  if (flaw !== undefined) {
    throw new ConfigurationError(
      `the prefix ${quoted(text)} ${flaw}. To keep the locks that it has had so far, give the client prefix: "" and ` +
        `write ${quoted(`${text}:`)} at the start of each key. To correct it instead, first stop all clients that ` +
        "have it, and wait until their leases have ended",
    );
  }
  return `${text}:`;
}

/** Throws a {@link ConfigurationError} if the process has the variable, and the options have no prefix. */
export function checkPrefixVariable({ prefix }: Options): void {
  const variable = isGiven(prefix) ? undefined : readVariable();
  if (typeof variable !== "string" || variable.trim() === "") {
    return;
  }
  const flaw = flawOf(variable);
  const change = flaw ? `correct the variable, which ${flaw}, and give its value as prefix` : `give it prefix: ${quoted(variable)}`;
  throw new ConfigurationError(
    `${VARIABLE} is set, but this client does not follow it, so it would share no lock with clients that do. To keep ` +
      'its locks, give it prefix: "". To share theirs, first stop all clients that run like this one, wait until ' +
      `their leases have ended, and then ${change}`,
  );
}

function readVariable(): unknown {
  const { process, Deno: deno } = globalThis as Runtime;
  try {
    if (deno === undefined) {
      return process?.env?.[VARIABLE];
    }
    // Without the permission, Deno would stop the program to ask its user.
    const state = deno.permissions?.querySync?.({ name: "env", variable: VARIABLE }).state ?? "granted";
    return state === "granted" ? deno.env?.get(VARIABLE) : undefined;
  } catch {
    // A runtime with permissions may refuse.
    return undefined;
  }
}

function flawOf(prefix: string): string | undefined {
  return FLAWS.find(([pattern]) => pattern.test(prefix))?.[1];
}

/** A literal in which all white space is visible. */
function quoted(text: string): string {
  return JSON.stringify(text).replace(/[^\S ]|\u0085/g, (space) => `\\u${space.charCodeAt(0).toString(16).padStart(4, "0")}`);
}
