/** Calls the functions in a client's options. Their failures must neither change a result nor end the process. */
import { ConfigurationError } from "./errors.js";
import { describe, isGiven } from "./names.js";
/** Throws a {@link ConfigurationError} if this option is given, and is no function. */
export function checkHook(name, hook) {
    if (isGiven(hook) && typeof hook !== "function") {
        throw new ConfigurationError(`${name} is ${describe(hook)}: it takes a function`);
    }
}
/** Calls a hook, and passes on the text of what it throws or rejects with. `onFailure` must not throw. */
export function callHook(hook, value, onFailure) {
    const fail = (error) => onFailure(textOf(error));
    try {
        Promise.resolve(hook(value)).catch(fail);
    }
    catch (error) {
        fail(error);
    }
}
/** A program may throw any value, also one that has no text. */
export function textOf(error) {
    try {
        return String(error);
    }
    catch {
        return describe(error);
    }
}
