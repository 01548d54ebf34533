// Starts real nodes and the real proxy on free ports. They are killed when this process exits.

import { execFile, spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

// Only a failing test waits this long.
export const SOON = 30_000;

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const children = new Set();
process.on('exit', () => children.forEach((child) => child.kill('SIGKILL')));

function binary() {
  const target = process.env.CARGO_TARGET_DIR ?? join(ROOT, 'target');
  const built = ['debug', 'release'].map((profile) => join(target, profile, 'everlock')).filter(existsSync)
    .sort((one, other) => statSync(other).mtimeMs - statSync(one).mtimeMs);
  if (!built.length) throw new Error(`no proxy in ${target}: run cargo build -p everlock-proxy`);
  return built[0];
}

/** Runs a command of the program, and returns its output. */
export function everlock(args, options = {}) {
  const { status, stdout, stderr } = spawnSync(binary(), args, { encoding: 'utf8', ...options });
  if (status !== 0) throw new Error(`everlock ${args[0]} failed: ${stdout}${stderr}`);
  return stdout;
}

/** Waits for a condition. */
export async function until(what, condition) {
  const end = Date.now() + SOON;
  for (;;) {
    const reached = await condition();
    if (reached) return reached;
    if (Date.now() > end) throw new Error(`not within ${SOON} ms: ${what}`);
    await sleep(100);
  }
}

export async function freePort() {
  const server = createServer();
  await new Promise((done) => { server.listen(0, '127.0.0.1', done); });
  const { port } = server.address();
  await new Promise((done) => { server.close(done); });
  return port;
}

function start(command, args, options = {}) {
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'], ...options });
  children.add(child);
  child.output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (part) => { child.output += part; });
  child.ended = new Promise((done) => { child.on('exit', done); });
  child.ended.then(() => children.delete(child));
  return child;
}

/** `first` has the arguments that must precede the others, such as a file of settings. */
async function redis(folder, port, extra, first = []) {
  // scripts/test uses this tag to find processes that are left over.
  const tag = `everlock-test-${process.env.TESTKIT_RUN ?? process.pid}`;
  const child = start('redis-server', [...first, '--port', port, '--bind', '127.0.0.1', '--dir', folder, ...extra,
    '--proc-title-template', `{title} {listen-addr} ${tag}`].map(String));
  await until('the server listens', () => {
    if (child.exitCode !== null) throw new Error(child.output);
    return /Ready to accept connections|\+monitor/.test(child.output);
  });
  return child;
}

const NO_SNAPSHOTS = ['--save', ''];
const run = promisify(execFile);
const cli = async (port, ...args) => (await run('redis-cli', ['-p', port, ...args].map(String))).stdout;
const replies = (port, command, text) => until(`${text} in ${command}`, async () => (await cli(port, ...command)).includes(text));
const addresses = (ports) => ports.map((port) => `127.0.0.1:${port}`);
const newFolder = () => mkdtempSync(join(tmpdir(), 'everlock-console-'));

async function freePorts(count) {
  const ports = new Set();
  while (ports.size < count) ports.add(await freePort());
  return [...ports];
}

/** Initialises the nodes with these URLs. The functions of the result take the position of a server in `servers`. */
async function initialised(folder, ports, servers, urls) {
  const flags = urls.flatMap((url) => ['--node', url]);
  await run(binary(), ['cluster', 'init', '--new', '--wait', '20s', ...flags]);
  return {
    flags,
    names: addresses(ports),
    kill: async (number) => { servers[number].kill('SIGKILL'); await servers[number].ended; },
    flush: (number) => spawnSync('redis-cli', ['-p', String(ports[number]), 'flushall']),
    endPause: () => spawnSync(binary(), ['cluster', 'resume', ...flags]),
    pause: (number) => servers[number].kill('SIGSTOP'),
    resume: (number) => servers[number].kill('SIGCONT'),
    stop: async () => {
      servers.forEach((server) => server.kill('SIGKILL'));
      await Promise.all(servers.map((server) => server.ended));
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

/** Starts Redis nodes and initialises them. */
export async function cluster(count, { durable = false } = {}) {
  const [folder, ports] = [newFolder(), await freePorts(count)];
  const extra = (port) => (durable
    ? ['--appendonly', 'yes', '--appendfsync', 'always', '--appenddirname', `aof-${port}`] : []);
  const nodes = await Promise.all(ports.map((port) => redis(folder, port, [...NO_SNAPSHOTS, ...extra(port)])));
  return initialised(folder, ports, nodes, addresses(ports).map((address) => `redis://${address}`));
}

/** Starts a primary, its replica and three Sentinels. `failOver` promotes the replica and stops the primary. */
export async function underSentinel() {
  const [folder, ports] = [newFolder(), await freePorts(5)];
  const [primary, replica, ...sentinels] = ports;
  const servers = [
    await redis(folder, primary, [...NO_SNAPSHOTS, '--repl-diskless-sync-delay', 0]),
    await redis(folder, replica, [...NO_SNAPSHOTS, '--replicaof', '127.0.0.1', primary]),
  ];
  // A Sentinel learns of replicas at its start, and then only every ten seconds.
  await replies(replica, ['info', 'replication'], 'master_link_status:up');
  servers.push(...await Promise.all(sentinels.map((port) => {
    const file = join(folder, `${port}.conf`);
    writeFileSync(file, `sentinel monitor locks 127.0.0.1 ${primary} 2\n`);
    return redis(folder, port, [], [file, '--sentinel']);
  })));
  await Promise.all(sentinels.map((port) => replies(port, ['info', 'sentinel'], 'slaves=1,sentinels=3')));
  const nodes = await initialised(folder, ports, servers, [`redis+sentinel://${addresses(sentinels)}/locks`]);
  const failOver = async () => {
    await replies(sentinels[0], ['sentinel', 'failover', 'locks'], 'OK');
    await replies(replica, ['role'], 'master');
    await nodes.kill(0);
  };
  return { ...nodes, failOver };
}

/** Starts a Redis Cluster of three primaries. */
export async function redisCluster() {
  const [folder, ports] = [newFolder(), await freePorts(6)];
  const buses = ports.splice(3);
  const options = (await promisify(execFile)(join(ROOT, 'scripts/bus-options'))).stdout.match(/\S+/g) ?? [];
  const servers = await Promise.all(ports.map((port, index) => redis(folder, port, [...NO_SNAPSHOTS, '--cluster-enabled', 'yes',
    '--cluster-port', buses[index], '--cluster-config-file', `${port}.conf`, '--cluster-require-full-coverage', 'no', ...options])));
  await run('redis-cli', ['--cluster', 'create', ...addresses(ports), '--cluster-yes']);
  await Promise.all(ports.map((port) => replies(port, ['cluster', 'info'], 'cluster_state:ok')));
  return initialised(folder, ports, servers, [`redis+cluster://${addresses(ports)}`]);
}

/** Starts a proxy. Returns the URLs of its API and of its admin listener. */
export async function proxy(flags, env = {}) {
  const child = start(binary(), ['serve', '--listen', '127.0.0.1:0', ...flags], { env: { ...process.env, ...env } });
  const found = (pattern) => pattern.exec(child.output)?.[1];
  await until('the proxy listens', () => {
    if (child.exitCode !== null) throw new Error(child.output);
    return found(/listen=(\S+)/) && found(/admin=(\S+)/);
  });
  const [api, admin] = [found(/listen=(\S+)/), found(/admin=(\S+)/)];
  return {
    api: `http://${api}`,
    admin: `http://${admin}`,
    output: () => child.output,
    stop: async () => { child.kill('SIGTERM'); await child.ended; },
  };
}

/** Posts JSON, with the proxy's `apiKey` if it has one. Returns the status and the JSON of the response. */
export async function ask(proxy, path, body) {
  const headers = { 'content-type': 'application/json', ...proxy.apiKey && { authorization: `Bearer ${proxy.apiKey}` } };
  const response = await fetch(`${proxy.api}${path}`, { method: 'POST', headers, body: JSON.stringify(body) });
  return { status: response.status, ...(await response.json()) };
}

/** Starts clients that compete for locks until they are stopped. */
export function load(proxy, keys, { clients = 6, hold = 60, pause = 120 } = {}) {
  let going = true;
  const one = async (number) => {
    for (let turn = number; going; turn += 1) {
      const lock = { key: keys[turn % keys.length](turn), uuid: `client-${number}-${turn}` };
      try {
        const got = await ask(proxy, '/lock/acquire', { ...lock, lease: 10_000, retryAttempts: 20, retryDelay: 50 });
        if (got.acquired) {
          await sleep(hold * (0.4 + Math.random()));
          await ask(proxy, '/lock/release', lock);
        }
      } catch {
        // The proxy may be down for a while.
      }
      await sleep(pause * Math.random());
    }
  };
  const all = Promise.all(Array.from({ length: clients }, (_, number) => one(number)));
  return { stop: async () => { going = false; await all; } };
}
