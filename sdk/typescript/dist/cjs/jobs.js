"use strict";
/** The options and results of scheduled jobs. Times are in milliseconds. */
Object.defineProperty(exports, "__esModule", { value: true });
exports.runEndOf = runEndOf;
/** The fields of a release that end a run, or `undefined` if it has no outcome. */
function runEndOf({ period, retries, outcome, exitCode, reason }) {
    return outcome === undefined ? undefined : { period, retries, outcome, exitCode, reason };
}
