"use strict";
/** Calls the functions in a client's options. Their failures must neither change a result nor end the process. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.checkHook = checkHook;
exports.callHook = callHook;
exports.textOf = textOf;
const errors_js_1 = require("./errors.js");
const names_js_1 = require("./names.js");
/** Throws a {@link ConfigurationError} if this option is given, and is no function. */
function checkHook(name, hook) {
    if ((0, names_js_1.isGiven)(hook) && typeof hook !== "function") {
        throw new errors_js_1.ConfigurationError(`${name} is ${(0, names_js_1.describe)(hook)}: it takes a function`);
    }
}
/** Calls a hook, and passes on the text of what it throws or rejects with. `onFailure` must not throw. */
function callHook(hook, value, onFailure) {
    const fail = (error) => onFailure(textOf(error));
    try {
        Promise.resolve(hook(value)).catch(fail);
    }
    catch (error) {
        fail(error);
    }
}
/** A program may throw any value, also one that has no text. */
function textOf(error) {
    try {
        return String(error);
    }
    catch {
        return (0, names_js_1.describe)(error);
    }
}
