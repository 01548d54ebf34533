/**
 * The note that names this host and process.
 *
 * Nothing is imported from Node.js, so that bundlers and browsers can load this file.
 */
/** What an owner of 128 bytes has left after a UUID and `#`. */
const MAX_NOTE_BYTES = 91;
/** Such as `web-1 pid 4242`. Undefined in a runtime without processes. */
export function processNote() {
    const { process } = globalThis;
    if (typeof process?.pid !== "number") {
        return undefined;
    }
    const host = hostOf(process) || "unknown";
    const end = ` pid ${process.pid}`;
    // This counts only whole characters.
    const { read } = new TextEncoder().encodeInto(host, new Uint8Array(MAX_NOTE_BYTES - end.length));
    return host.slice(0, read) + end;
}
function hostOf(process) {
    try {
        const read = (variable) => (mayAsk({ name: "env", variable }) ? process.env?.[variable] : undefined);
        const host = mayAsk({ name: "sys", kind: "hostname" }) ? process.getBuiltinModule?.("node:os")?.hostname() : undefined;
        return host || read("HOSTNAME") || read("COMPUTERNAME");
    }
    catch {
        // A runtime with permissions may refuse both.
        return undefined;
    }
}
/** Without the permission, Deno would stop the program to ask its user. */
function mayAsk(permission) {
    return (globalThis.Deno?.permissions?.querySync?.(permission).state ?? "granted") === "granted";
}
