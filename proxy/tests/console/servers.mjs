// Starts real nodes and the real proxy on free ports. They are killed when this process exits.

import { spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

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

async function redis(folder, port, extra) {
  // scripts/test uses this tag to find processes that are left over.
  const tag = `everlock-test-${process.env.TESTKIT_RUN ?? process.pid}`;
  const child = start('redis-server', ['--port', port, '--bind', '127.0.0.1', '--save', '', '--dir', folder, ...extra,
    '--proc-title-template', `{title} {listen-addr} ${tag}`].map(String));
  await until('the node listens', () => child.output.includes('Ready to accept connections'));
  return child;
}

/** Starts Redis nodes and initialises them. */
export async function cluster(count, { durable = false } = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'everlock-console-'));
  const ports = [];
  while (ports.length < count) ports.push(await freePort());
  const extra = (port) => (durable
    ? ['--appendonly', 'yes', '--appendfsync', 'always', '--appenddirname', `aof-${port}`] : []);
  const nodes = await Promise.all(ports.map((port) => redis(folder, port, extra(port))));
  const flags = ports.flatMap((port) => ['--node', `redis://127.0.0.1:${port}`]);
  const init = spawnSync(binary(), ['cluster', 'init', '--new', '--wait', '20s', ...flags], { encoding: 'utf8' });
  if (init.status !== 0) throw new Error(`can't initialise the nodes: ${init.stdout}${init.stderr}`);
  return {
    flags,
    names: ports.map((port) => `127.0.0.1:${port}`),
    kill: async (number) => { nodes[number].kill('SIGKILL'); await nodes[number].ended; },
    flush: (number) => spawnSync('redis-cli', ['-p', String(ports[number]), 'flushall']),
    endPause: () => spawnSync(binary(), ['cluster', 'resume', ...flags]),
    pause: (number) => nodes[number].kill('SIGSTOP'),
    resume: (number) => nodes[number].kill('SIGCONT'),
    stop: async () => {
      nodes.forEach((node) => node.kill('SIGKILL'));
      await Promise.all(nodes.map((node) => node.ended));
      rmSync(folder, { recursive: true, force: true });
    },
  };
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
