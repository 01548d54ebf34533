/** Turns the failures of the addon into the errors of the HTTP client. */

import { ConfigurationError, EverlockError } from "../../typescript/src/errors.js";
import { CLASSES, heldBy } from "../../typescript/src/response.js";
import type { Outcome, Refusal } from "./port.js";

/** Returns the body of a call for this key, or throws its error. */
export function bodyOf<T>(outcome: Outcome<T>, key: unknown): T {
  if (outcome[0] === "failed") {
    throw errorOf(outcome[2], key);
  }
  return outcome[2];
}

/** The error for a call that has failed. A list has no key. */
export function errorOf(body: Refusal, key: unknown): EverlockError {
  const { code, retryAfter } = body;
  const message = heldBy(body) ?? body.message;
  if (code === "configuration") {
    return new ConfigurationError(message);
  }
  const kind = CLASSES.get(code) ?? EverlockError;
  return new kind(code, key === undefined ? message : `${message} (key ${JSON.stringify(String(key))})`, {
    body,
    retryAfterMs: typeof retryAfter === "number" ? retryAfter : undefined,
    // Without a quorum, the library itself releases what an acquire has taken.
    ambiguous: code === "unavailable" && !("acquired" in body),
  });
}
