"use strict";
/**
 * Warns of options that have no effect, and names the option that was probably meant.
 *
 * Unknown options are not errors, since programs may pass objects that have other properties, too.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.Warnings = exports.CALLS = exports.CLIENT = void 0;
const hooks_js_1 = require("./hooks.js");
const names_js_1 = require("./names.js");
const STATUS = { key: "name resource lock lockname lockkey", signal: "abortsignal" };
const LIST = { prefix: "match pattern startswith", cursor: "next page", leftovers: "placeholders", signal: STATUS.signal };
const REVOKE = { ...STATUS, acquisition: "id holder" };
const HELD = {
    ...STATUS,
    uuid: "owner id lockid value token",
    softFail: "",
    also: "keys resources",
    permits: "limit concurrency",
    shared: "read reader",
    minHold: "keep holdatleast",
    step: "",
};
const RELEASE = { ...HELD, period: "", retries: "", outcome: "", exitCode: "", reason: "" };
const LEASE = "ttl duration expire expires expiry expiration expiresin leasetime leaseduration lockduration timeout";
const EXTEND = {
    ...HELD,
    lease: LEASE,
    extendBy: "by extend extension",
    validFor: "",
    receipt: "",
};
const ACQUIRE_AND_LOCK = {
    ...HELD,
    lease: LEASE,
    wait: "timeout waittime waittimeout maxwait acquiretimeout",
    retryAttempts: "retry retries retrycount attempts maxretries maxattempts",
    retryDelay: "delay interval retryinterval",
    retryJitter: "jitter",
    fifo: "fair queue",
    exclusive: "write writer",
    take: "count weight",
    upgradable: "upgradeable",
    upgrade: "",
    downgrade: "",
    note: "description comment",
    keepPlace: "",
    place: "ticket",
    keepPrecedence: "",
    precedence: "",
};
const ACQUIRE = { ...ACQUIRE_AND_LOCK, leaseUpTo: "", period: "", retries: "", standby: "" };
const LOCK = {
    ...ACQUIRE_AND_LOCK,
    renew: "autorenew autoextend",
    maxHold: "holdatmost maxduration",
    timeLimit: "deadline",
};
const JOB = {
    ...STATUS,
    period: "every interval",
    retries: "retry retrycount retryattempts maxretries",
    lease: LEASE,
    maxHold: "holdatmost maxduration timelimit",
    note: LOCK.note,
};
exports.CLIENT = {
    endpoint: "url baseurl host",
    apiKey: "key token",
    prefix: "keyprefix namespace",
    processNote: "",
    fetch: "",
    nodeHttp: "",
    headers: "",
    timeoutMs: "requesttimeout",
    retry: "retries",
    onReleaseFailure: "onerror",
    onWarning: "",
    onEvent: "observer listener",
};
const RETRY = {
    attempts: "retries count maxretries maxattempts",
    baseDelayMs: "delay",
    maxDelayMs: "",
    maxRetryAfterMs: "",
};
/** The options of each call. `lock` also stands for `withLock`. */
exports.CALLS = {
    acquire: ACQUIRE,
    extend: EXTEND,
    release: RELEASE,
    status: STATUS,
    list: LIST,
    revoke: REVOKE,
    lock: LOCK,
    runJob: JOB,
    "the client": exports.CLIENT,
    retry: RETRY,
};
/** Programs pass the options of earlier calls, the `config` of an acquire or a `Lock` to later calls. */
const PASSED_ON = new Set([
    ...Object.keys({ ...ACQUIRE, ...LOCK, ...EXTEND }),
    "fencingToken",
    "fencingTokens",
    "permit",
    "permitNumbers",
    "attempts",
]);
const LATER_CALLS = new Set(["extend", "release", "status"]);
/** The number of different warnings of one client. It bounds their memory. */
const MAX_WARNINGS = 100;
/** Longer names are cut off. */
const MAX_NAME = 40;
/** Reports the warnings of a client, those about options once. Only its constructor throws. */
class Warnings {
    #onWarning;
    #reported = new Set();
    constructor(onWarning) {
        (0, hooks_js_1.checkHook)("onWarning", onWarning);
        this.#onWarning = onWarning ?? print;
    }
    /** Warns of each option that the call does not take. Another package may have its own `known` options. */
    checkOptions(call, options, known = exports.CALLS[call]) {
        // Without a period, it is the name that other clients have for `retryAttempts`.
        const stray = call === "acquire" && !(0, names_js_1.isGiven)(options.period) ? "retries" : undefined;
        for (const name of Object.keys(options)) {
            const isTaken = (Object.hasOwn(known, name) && name !== stray) || (LATER_CALLS.has(call) && PASSED_ON.has(name));
            if (!isTaken && options[name] !== undefined) {
                this.#warn(`${quoted(name)} is not an option of ${call}, and is ignored${remedy(call, name, known)}`);
            }
        }
    }
    /** Reports an event, which may happen again. */
    report(message) {
        (0, hooks_js_1.callHook)(this.#onWarning, message, (cause) => print(`onWarning has failed with ${cause}, for this warning: ${message}`));
    }
    #warn(message) {
        if (this.#reported.size < MAX_WARNINGS && !this.#reported.has(message)) {
            this.#reported.add(message);
            this.report(message);
        }
    }
}
exports.Warnings = Warnings;
function print(message) {
    // Some set-ups for tests let the console throw.
    (0, hooks_js_1.callHook)((text) => console.warn(text), `everlock: ${message}`, () => { });
}
function remedy(call, name, known) {
    if (call === "acquire" && Object.hasOwn(LOCK, name)) {
        return ": use lock or withLock";
    }
    if (call === "lock" && name === "period") {
        return ": use runJob";
    }
    const given = simplified(name);
    const options = Object.entries(known).filter(([option]) => option !== name);
    const same = options.filter(([option, synonyms]) => [option, ...synonyms.split(" ")].some((word) => word !== "" && simplified(word) === given));
    const likely = same.length > 0 ? same : options.filter(([option]) => isTypo(given, simplified(option)));
    return likely.length > 0 ? `: did you mean ${likely.map(([option]) => option).join(" or ")}?` : "";
}
/** A name without case, separators and unit of time. */
function simplified(name) {
    const letters = name.toLowerCase().replaceAll(/[-_ ]/g, "");
    return letters.replace(/(?<=.)(?:in)?(?:ms|millis|milliseconds|secs?|seconds)$/, "");
}
/** Whether two words differ by one added, missing or wrong letter, or by two swapped ones. */
function isTypo(given, word) {
    let same = 0;
    while (same < given.length && given[same] === word[same]) {
        same += 1;
    }
    const [one, other] = [given.slice(same), word.slice(same)];
    const swapped = one.charAt(1) + one.charAt(0) + one.slice(2);
    return one.slice(1) === other || one === other.slice(1) || one.slice(1) === other.slice(1) || swapped === other;
}
/** A name in visible ASCII, so that it can't change the text around it. */
function quoted(name) {
    const text = JSON.stringify(name.slice(0, MAX_NAME));
    return text.replaceAll(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}
