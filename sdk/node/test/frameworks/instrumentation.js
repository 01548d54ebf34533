// Next.js bundles this file and routes separately, so two copies of the package use the addon.

export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const { Everlock } = await import("@everlock/node");
    globalThis.rival = () => Everlock.fromEnv();
  }
}
