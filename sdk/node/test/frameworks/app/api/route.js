import { ContendedError, Everlock } from "@everlock/node";

export const dynamic = "force-dynamic";

async function probe(lock) {
  const error = await globalThis.rival().lock({ key: "route", wait: 0 }).catch((reason) => reason);
  return `token ${lock.fencingToken}, busy: ${error instanceof ContendedError}`;
}

export async function GET() {
  try {
    return new Response(await Everlock.fromEnv().withLock({ key: "route", wait: 60_000 }, probe));
  } catch (error) {
    return new Response(String(error));
  }
}
