import { probe } from "../../probe.js";

export async function GET() {
  return new Response(await probe(globalThis.everlock));
}
