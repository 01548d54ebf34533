/**
 * The note that names this host and process.
 *
 * Nothing is imported from Node.js, so that bundlers and browsers can load this file.
 */
/** Such as `web-1 pid 4242`. Undefined in a runtime without processes. */
export declare function processNote(): string | undefined;
