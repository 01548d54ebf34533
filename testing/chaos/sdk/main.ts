/**
 * The SDK as a client of `scripts/chaos --balanced`, which passes the path of its settings.
 *
 * It records its holds in a file, and prints the counts of its actions as JSON when it ends.
 */

/* oxlint-disable no-await-in-loop -- the turns of one worker follow each other */

import { readFileSync } from "node:fs";
import { Dice } from "./dice.js";
import { History } from "./history.js";
import { Requests } from "./requests.js";
import { load } from "./sdk.js";
import { Worker } from "./worker.js";

interface Settings {
  readonly sdk: string;
  readonly endpoint: string;
  readonly history: string;
  readonly seed: string;
  readonly workers: number;
  readonly maxLease: number;
  readonly clockOffset: number;
  /** The sets of keys, each until its time. A turn uses one set. */
  readonly periods: readonly { readonly until: number; readonly keys: readonly (readonly string[])[] }[];
}

const settings = JSON.parse(readFileSync(process.argv[2] ?? "", "utf8")) as Settings;
const sdk = await load(settings.sdk);
const history = new History(settings.history, settings.clockOffset);

async function work(name: string): Promise<void> {
  const dice = new Dice(`${settings.seed} ${name}`);
  const requests = new Requests(history);
  const client = new sdk.Everlock({ endpoint: settings.endpoint, fetch: requests.fetch });
  const worker = new Worker(name, { sdk, client, history, requests, dice, maxLease: settings.maxLease });
  for (const { until, keys } of settings.periods) {
    while (history.now() < until) {
      await worker.turn(dice.pick(keys));
    }
  }
  await client.settled();
}

await Promise.all(Array.from({ length: settings.workers }, (_, number) => work(`sdk${number}`)));
console.log(JSON.stringify(history.counts));
