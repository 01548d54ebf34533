// Makes the proxy behave like one of an earlier release, which ignores the fields that it does not know.

import type { Fetch } from "@everlock/client";

const BC491EF = ["take", "upgradable", "upgrade", "downgrade", "minHold", "keepPlace", "place", "validFor", "step"];

export const UNKNOWN_FIELDS = {
  "5d5406dc": ["step"],
  bc491ef: BC491EF,
  b389d16: [...BC491EF, "also", "permits", "shared", "exclusive", "wait"],
} as const;

export function earlierRelease(release: keyof typeof UNKNOWN_FIELDS): Fetch {
  const unknown: readonly string[] = UNKNOWN_FIELDS[release];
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
