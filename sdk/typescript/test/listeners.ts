// Servers in the process of a test, and their certificates.

import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposable, readFile } from "node:fs/promises";
import { type AddressInfo, type Server, type Socket, isIPv6 } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { promisify } from "node:util";

// Returns the address, and all connections so far.
export async function listen(t: TestContext, listener: Server, host: string = "127.0.0.1"): Promise<[string, Socket[]]> {
  const sockets: Socket[] = [];
  listener.on("connection", (socket) => sockets.push(socket.on("error", () => {})));
  t.after(() => {
    listener.close();
    sockets.forEach((socket) => socket.destroy());
  });
  await once(listener.listen(0, host), "listening");
  return [`${isIPv6(host) ? `[${host}]` : host}:${(listener.address() as AddressInfo).port}`, sockets];
}

export interface Certificate {
  readonly key: string;
  readonly cert: string;
}

// A self-signed certificate for 127.0.0.1.
export async function certificate(): Promise<Certificate> {
  await using folder = await mkdtempDisposable(join(tmpdir(), "everlock-tls-"));
  const [key, cert] = [join(folder.path, "key"), join(folder.path, "cert")];
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1";
  await promisify(execFile)("openssl", [...request.split(" "), "-keyout", key, "-out", cert]);
  return { key: await readFile(key, "utf8"), cert: await readFile(cert, "utf8") };
}
