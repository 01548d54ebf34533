"use strict";
/**
 * Checks that a server has granted the lock that was asked for.
 *
 * Servers ignore fields that they don't know. Evermind's own servers grant a plain lock on one key, whatever the
 * options.
 */
Object.defineProperty(exports, "__esModule", { value: true });
exports.takeOf = takeOf;
exports.ignoredOption = ignoredOption;
exports.unsupported = unsupported;
const errors_js_1 = require("./errors.js");
const names_js_1 = require("./names.js");
const CONVERSIONS = ["upgradable", "upgrade", "downgrade"];
/**
 * The `take` to send. No field of a response shows a conversion. But all servers that know conversions also know
 * `take`, and return it.
 */
function takeOf(options) {
    return options.take ?? (CONVERSIONS.some((name) => options[name] === true) ? 1 : undefined);
}
/** The first option that has had no effect on a grant. */
function ignoredOption(options, { config }) {
    const ignored = {
        also: (options.also?.length ?? 0) > (config.also?.length ?? 0),
        permits: (0, names_js_1.isGiven)(options.permits) && config.permits !== options.permits,
        take: (options.take ?? 1) !== (config.take ?? 1),
        ...Object.fromEntries(CONVERSIONS.map((name) => [name, options[name] === true && !(0, names_js_1.isGiven)(config.take)])),
        period: Boolean(options.period) && !(0, names_js_1.isGiven)(config.period),
        shared: options.shared === true && !(0, names_js_1.isGiven)(config.permits),
        exclusive: options.exclusive === true && config.exclusive !== true,
    };
    return Object.entries(ignored).find(([, isIgnored]) => isIgnored)?.[0];
}
/** The error for such an option. */
function unsupported(option, isReleased) {
    const cause = `the server has ignored the option ${option}, and granted another lock than was asked for`;
    const rest = isReleased ? "That lock is being released" : "That lock stays until it is released or its lease ends";
    const remedy = option === "period" ? "Upgrade the proxy, which does not know periods" : `Use an everlock proxy, or don't use ${option}`;
    return new errors_js_1.UnexpectedResponseError("unsupported", `${cause}. ${rest}. ${remedy}`, { status: 200 });
}
