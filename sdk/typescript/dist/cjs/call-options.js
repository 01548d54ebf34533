"use strict";
/**
 * Reads the options of a call, once.
 *
 * Invariant: a call works only with its own copy, so the caller may change or reuse the object at once. The copy has no
 * `null`, and nothing in it can throw later.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.copyOf = copyOf;
exports.signalOf = signalOf;
const errors_js_1 = require("./errors.js");
const names_js_1 = require("./names.js");
const operations_js_1 = require("./operations.js");
const warnings_js_1 = require("./warnings.js");
/** All methods refuse a wrong name, also one that they don't use. */
const OF_A_LOCK = ["key", "also", "uuid", "note"];
const NAMES = Object.fromEntries(Object.entries(warnings_js_1.CALLS).map(([call, known]) => [call, [...new Set([...(call === "list" ? [] : OF_A_LOCK), ...Object.keys(known)])]]));
/** The options that may be more than a string, a number or a boolean. Each has its own check. */
const CHECKED_APART = new Set([...OF_A_LOCK, "prefix", "signal"]);
/** Throws an {@link InvalidRequestError} if the options name no lock, or have a value that no request can carry. */
function copyOf(method, options) {
    if (typeof options !== "object" || options === null) {
        const example = method === "list" ? '{ prefix: "jobs:" }' : '{ key: "report" }';
        throw invalid(`the options are ${(0, names_js_1.describe)(options)}: the method takes an object such as ${example}`);
    }
    const copy = {};
    // The options may be inherited, as those of a `Lock` are.
    for (const name of NAMES[method]) {
        const value = name === "step" ? (0, operations_js_1.stepOf)(options) : options[name];
        if ((0, names_js_1.isGiven)(value)) {
            copy[name] = CHECKED_APART.has(name) ? value : checkedValue(name, value);
        }
    }
    signalOf(copy);
    if (method === "list") {
        fixPrefix(copy);
    }
    else {
        fixNames(copy);
    }
    if ((method === "extend" || method === "release") && copy["uuid"] === undefined) {
        throw invalid(`uuid is missing: ${method} takes the one in the config of the acquire, or that of the Lock`);
    }
    return copy;
}
/** The signal in these options, if they have one. Throws an {@link InvalidRequestError} if it is something else. */
function signalOf(options) {
    const signal = options?.signal ?? undefined;
    if (signal !== undefined && !isSignal(signal)) {
        throw invalid(`signal is ${(0, names_js_1.describe)(signal)}: it takes an AbortSignal, such as the property signal of an AbortController`);
    }
    return signal;
}
/** `instanceof` would refuse the signals of another realm, such as those of jsdom. */
function isSignal({ addEventListener, removeEventListener, throwIfAborted }) {
    return typeof addEventListener === "function" && typeof removeEventListener === "function" && typeof throwIfAborted === "function";
}
function checkedValue(name, value) {
    if (typeof value !== "number" && typeof value !== "boolean" && typeof value !== "string") {
        throw invalid(`${name} is ${(0, names_js_1.describe)(value)}: convert it to the number, boolean or string that this option takes`);
    }
    return value;
}
/** Checks the names, and replaces those that can change, such as a URL, by their texts. */
function fixNames(copy) {
    (0, names_js_1.checkNames)(copy);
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
function fixPrefix(copy) {
    const { prefix = "" } = copy;
    if (!(0, names_js_1.isText)(prefix)) {
        throw invalid(`prefix is ${(0, names_js_1.describe)(prefix)}: it takes a string`);
    }
    copy["prefix"] = "" + prefix;
}
/** The text of a key is what `+` makes of it, which may differ from `String`. */
function fixed(key) {
    return typeof key === "object" ? "" + key : key;
}
function invalid(message) {
    return new errors_js_1.InvalidRequestError("invalid_request", message);
}
