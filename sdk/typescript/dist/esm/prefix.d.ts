/**
 * The text before each key.
 *
 * A client neither corrects a prefix nor begins to follow the variable, since either would split locks that are in use.
 */
interface Options {
    readonly prefix?: unknown;
}
/** It is empty, or ends with a colon. Throws a {@link ConfigurationError} if the prefix has a flaw. */
export declare function prefixOf({ prefix }: Options): string;
/** Throws a {@link ConfigurationError} if the process has the variable, and the options have no prefix. */
export declare function checkPrefixVariable({ prefix }: Options): void;
export {};
