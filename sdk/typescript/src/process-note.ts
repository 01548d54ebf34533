/**
 * The note that names this host and process.
 *
 * Nothing is imported from Node.js, so that bundlers and browsers can load this file.
 */

/** What an owner of 128 bytes has left after a UUID and `#`. */
const MAX_NOTE_BYTES = 91;

/** What this file uses of `process`. Other runtimes than Node.js may have any part of it. */
interface Process {
  readonly pid?: unknown;
  readonly env?: Readonly<Record<string, string | undefined>>;
  getBuiltinModule?(name: "node:os"): { hostname(): string } | undefined;
}

interface Deno {
  readonly permissions?: { querySync?(permission: object): { readonly state: string } };
}

/** Such as `web-1 pid 4242`. Undefined in a runtime without processes. */
export function processNote(): string | undefined {
  const { process } = globalThis as { process?: Process };
  if (typeof process?.pid !== "number") {
    return undefined;
  }
  const host = hostOf(process) || "unknown";
  const end = ` pid ${process.pid}`;
  // This counts only whole characters.
  const { read } = new TextEncoder().encodeInto(host, new Uint8Array(MAX_NOTE_BYTES - end.length));
  return host.slice(0, read) + end;
}

function hostOf(process: Process): string | undefined {
  try {
    const read = (variable: string): string | undefined => (mayAsk({ name: "env", variable }) ? process.env?.[variable] : undefined);
    const host = mayAsk({ name: "sys", kind: "hostname" }) ? process.getBuiltinModule?.("node:os")?.hostname() : undefined;
    return host || read("HOSTNAME") || read("COMPUTERNAME");
  } catch {
    // A runtime with permissions may refuse both.
    return undefined;
  }
}

/** Without the permission, Deno would stop the program to ask its user. */
function mayAsk(permission: object): boolean {
  return ((globalThis as { Deno?: Deno }).Deno?.permissions?.querySync?.(permission).state ?? "granted") === "granted";
}
