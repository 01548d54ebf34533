// Makes the proxy behave like another server with Evermind's API, which ignores the fields that it does not know.

import type { Fetch } from "@everlock/client";

const KINDS = ["also", "permits", "take", "shared", "exclusive", "upgradable", "upgrade", "downgrade"];

export const NOT_IN_EVERMIND = [...KINDS, "leaseUpTo", "minHold", "wait", "keepPlace", "place", "keepPrecedence", "validFor", "step"];

export function ignoring(unknown: readonly string[]): Fetch {
  const known = (text: string): string =>
    JSON.stringify(Object.fromEntries(Object.entries(JSON.parse(text)).filter(([name]) => !unknown.includes(name))));
  return async (url, init) => {
    const response = await fetch(url, { ...init, body: known(String(init.body)) });
    const body = { ...(await response.json()), step: undefined };
    const headers = new Headers(response.headers);
    headers.delete("content-length");
    return new Response(JSON.stringify(body), { status: response.status, headers });
  };
}
