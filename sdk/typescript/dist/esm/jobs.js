/** The options and results of scheduled jobs. Times are in milliseconds. */
/** The fields of a release that end a run, or `undefined` if it has no outcome. */
export function runEndOf({ period, retries, outcome, exitCode, reason }) {
    return outcome === undefined ? undefined : { period, retries, outcome, exitCode, reason };
}
