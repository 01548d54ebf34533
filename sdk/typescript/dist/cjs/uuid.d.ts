/** UUIDs of version 7 (RFC 9562), the owners of locks. */
/**
 * Returns a new UUIDv7. Its 74 random bits make it unique even if the clock is wrong.
 *
 * @param millis - The time in it, in milliseconds since 1970.
 */
export declare function uuidv7(millis?: number): string;
