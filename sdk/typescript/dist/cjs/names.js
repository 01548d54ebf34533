"use strict";
/**
 * Checks the values that become part of a lock's name or owner.
 *
 * JavaScript turns `undefined` and most objects into the same text whatever they contain. Unrelated
 * work would then share one lock, or two clients one owner.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.checkNames = checkNames;
exports.namesOf = namesOf;
exports.ownerOf = ownerOf;
exports.isGiven = isGiven;
exports.isText = isText;
exports.describe = describe;
exports.quoted = quoted;
const errors_js_1 = require("./errors.js");
const uuid_js_1 = require("./uuid.js");
/** Throws an {@link InvalidRequestError} unless the options name a lock. */
function checkNames({ key, also, uuid, note }) {
    checkText("key", key, Array.isArray(key) ? ". To lock several keys, use also" : "");
    if (Array.isArray(also)) {
        for (const other of also) {
            checkText("a key in also", other);
        }
    }
    else if (isGiven(also)) {
        throw invalid(`also is ${describe(also)}: it takes an array of strings`);
    }
    checkText("uuid", uuid ?? "");
    checkText("note", note ?? "");
}
/** One text for each key of a lock, together with its owner. */
function namesOf({ key, also, uuid }) {
    return [key, ...(also ?? [])].map((one) => JSON.stringify([String(one), String(uuid)]));
}
/** The uuid to send: the owner, and the note after a `#`. An owner that the caller chose gets no default note. */
function ownerOf(options, defaultNote) {
    const uuid = options.uuid ?? (0, uuid_js_1.uuidv7)();
    const note = options.note ?? (isGiven(options.uuid) ? undefined : defaultNote);
    return isGiven(note) ? `${uuid}#${note}` : uuid;
}
/** Whether an optional value is present. */
function isGiven(value) {
    return value !== undefined && value !== null;
}
/** Whether the text of a value identifies it: a string, a number, or an object such as a URL or a database id. */
function isText(value) {
    if (typeof value === "object" && value !== null) {
        // The text of a date depends on the time zone of the machine.
        const hasText = "toString" in value && !Array.isArray(value) && !(value instanceof Date);
        return hasText && !String(value).startsWith("[object ");
    }
    return typeof value === "string" || typeof value === "bigint" || Number.isFinite(value);
}
/** The kind of a value, for errors. Its content may be secret. */
function describe(value) {
    if (!isGiven(value) || typeof value === "number") {
        return String(value);
    }
    if (typeof value !== "object") {
        return `a ${typeof value}`;
    }
    return Array.isArray(value) ? "an array" : "an object";
}
/** A text in quotes, in which no character can break the line, steer a terminal or turn the text around it. */
function quoted(text) {
    return JSON.stringify(text).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (hidden) => `\\u{${hidden.codePointAt(0)?.toString(16)}}`);
}
function checkText(name, value, remedy = "") {
    if (!isText(value)) {
        throw invalid(`${name} is ${describe(value)}: it takes a string${remedy}`);
    }
}
function invalid(message) {
    return new errors_js_1.InvalidRequestError("invalid_request", message);
}
