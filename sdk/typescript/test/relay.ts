// A TCP relay to one redis-server, whose connections can be cut.

import { once } from "node:events";
import { type AddressInfo, type Socket, connect, createServer } from "node:net";

export interface Relay {
  readonly url: string;
  // While it is cut, it resets all connections.
  setCut(isCut: boolean): void;
  stop(): Promise<void>;
}

export async function relayTo(node: string): Promise<Relay> {
  const { hostname, port, search } = new URL(node);
  const sockets = new Set<Socket>();
  let isCut = false;
  const server = createServer({ noDelay: true }, (client) => {
    if (isCut) {
      client.destroy();
      return;
    }
    const upstream = connect({ host: hostname, port: Number(port), noDelay: true });
    for (const [one, other] of [[client, upstream], [upstream, client]] as const) {
      sockets.add(one);
      one.on("error", () => {}).on("close", () => {
        sockets.delete(one);
        other.destroy();
      }).pipe(other);
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const setCut = (cut: boolean): void => {
    isCut = cut;
    if (cut) {
      sockets.forEach((socket) => socket.destroy());
    }
  };
  return {
    url: `redis://127.0.0.1:${(server.address() as AddressInfo).port}${search}`,
    setCut,
    stop: async () => {
      setCut(true);
      await once(server.close(), "close");
    },
  };
}
