// The client under test, and its servers. A test file that imports this one runs on both clients: the HTTP client, and
// with EVERLOCK_TEST_CLIENT=node the addon of @everlock/node. sdk/node/scripts/check sets that variable.
//
// The addon's servers have a proxy, too, through which a test looks at its locks. The error classes are always those
// of the HTTP client.

import { type TestContext, test } from "node:test";
import type * as http from "@everlock/client";
import { type FaultProxy, PASS, faultProxy, refuse } from "./faults.js";
import { relayTo } from "./relay.js";
import { type Server, built, devProxy, proxyOver } from "./servers.js";

export const isHttp = process.env["EVERLOCK_TEST_CLIENT"] !== "node";

const chosen: typeof http = await import(isHttp ? "@everlock/client" : "@everlock/node");

// No node is that slow, even on a busy machine.
const NODE_TIMEOUT = 10_000;

// Whether it is a warning of the addon that a proxy would have in its log.
export function isAboutNodes(warning: string): boolean {
  return !isHttp && /Redis at /.test(warning);
}

// The addon's clients outlive the servers of their tests, and warn of each one.
function warnUnlessOfNodes(warning: string): void {
  if (!isAboutNodes(warning)) {
    console.warn(`everlock: ${warning}`);
  }
}

function tolerant(Client: typeof http.Everlock): typeof http.Everlock {
  return isHttp ? Client : class Addon extends Client {
    constructor(options: http.ClientOptions) {
      super({ nodeTimeoutMs: NODE_TIMEOUT, onWarning: warnUnlessOfNodes, ...options } as http.ClientOptions);
    }
  };
}

export type Everlock = http.Everlock;
export const Everlock = tolerant(chosen.Everlock);
export const Evermind = tolerant(chosen.Evermind);

// The options of a client some of whose nodes hang. It waits for those until their timeout.
export const BESIDE_HUNG_NODES: object = isHttp ? {} : { nodeTimeoutMs: 1_500 };

// Declares a test that is about HTTP itself, or about no server. The addon's run leaves it out.
export function httpTest(name: string, run: (context: TestContext) => void | Promise<void>): void {
  if (isHttp) {
    void test(name, run);
  }
}

// The `endpoint` for these servers.
export function endpointOf({ url, nodes }: Server): string {
  return isHttp ? url : nodes.join();
}

// Servers with a quorum. Only a proxy can have them in its memory, so only it gets the flags.
export function anyServer(...proxyFlags: string[]): Promise<Server> {
  return isHttp ? devProxy(...proxyFlags) : proxyOver(3, built("everlock"), [`--node-timeout=${NODE_TIMEOUT}ms`]);
}

// The way from a client to its servers. The addon sends no request, so `seen`, `plan` and `always` are for HTTP alone.
export interface Link extends FaultProxy {
  // From now on, this operation finds no server. For the addon, none does.
  cut(operation: string): void;
  // Ends all faults.
  mend(): void;
}

export async function linkTo(server: Server): Promise<Link> {
  const proxy = await faultProxy(server.url);
  if (isHttp) {
    return {
      ...proxy,
      cut: (operation) => proxy.always(({ path }) => (path === `/lock/${operation}` ? refuse(503, "unavailable") : PASS)),
      mend: () => proxy.always(() => PASS),
    };
  }
  const relays = await Promise.all(server.nodes.map(relayTo));
  return {
    ...proxy,
    url: relays.map(({ url }) => url).join(),
    cut: () => relays.forEach((relay) => relay.setCut(true)),
    mend: () => relays.forEach((relay) => relay.setCut(false)),
    stop: async () => void (await Promise.all([proxy, ...relays].map((one) => one.stop()))),
  };
}
