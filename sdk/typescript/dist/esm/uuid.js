/** UUIDs of version 7 (RFC 9562), the owners of locks. */
const MAX_MILLIS = 2 ** 48 - 1;
/** The two hexadecimal digits of each byte. */
const DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
/** Each call fills these bytes anew. None are drawn in advance, since all copies of a process's snapshot would share them. */
const bytes = new Uint8Array(16);
const view = new DataView(bytes.buffer);
/**
 * Returns a new UUIDv7. Its 74 random bits make it unique even if the clock is wrong.
 *
 * @param millis - The time in it, in milliseconds since 1970.
 */
export function uuidv7(millis = Date.now()) {
    const time = Math.min(Math.max(Math.trunc(millis) || 0, 0), MAX_MILLIS);
    crypto.getRandomValues(bytes);
    view.setUint16(0, Math.floor(time / 2 ** 32));
    view.setUint32(2, time % 2 ** 32);
    view.setUint8(6, 0x70 | (view.getUint8(6) & 0x0f));
    view.setUint8(8, 0x80 | (view.getUint8(8) & 0x3f));
    return `${hex(0, 4)}-${hex(4, 6)}-${hex(6, 8)}-${hex(8, 10)}-${hex(10, 16)}`;
}
function hex(start, end) {
    let text = "";
    for (let index = start; index < end; index += 1) {
        text += DIGITS[view.getUint8(index)];
    }
    return text;
}
