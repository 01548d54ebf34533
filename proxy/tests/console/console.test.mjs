// Hazard: the console shows wrong data, executes markup from names, or isn't accessible.
//
// The tests use a real browser, a real proxy and real nodes under load. With CONSOLE_SHOTS=FOLDER,
// they save screenshots in that folder.

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { mkdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { chromium } from 'playwright-core';

import { SOON, ask, cluster, everlock, freePort, load, proxy, redisCluster, underSentinel, until } from './servers.mjs';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const HOSTILE = '<img src=x onerror="window.pwned=1"><script>window.pwned=1</script>';
const DESKTOP = { width: 1280, height: 900 };
const PHONE = { width: 360, height: 740 };
const LONG = `tenant/${'0123456789abcdef'.repeat(30)}/export`;
const TOKEN = 'a-token-for-operators-0123456789abcdef';
const KEYS = [
  () => 'nightly-report', (turn) => `order:${1000 + (turn % 40)}:pay`, () => 'nightly-report',
  (turn) => `invoice/${turn % 9}/send`, () => 'leader', (turn) => `user:${turn % 25}:cart`,
];

let nodes, served, browser, clients, adminPort;

before(async () => {
  nodes = await cluster(5);
  adminPort = await freePort();
  served = await serve();
  await hold('stuck-import', 's3cret#web-1/import.sh');
  await hold(LONG, `s3cret#${'a-long-host-name'.repeat(7)}`);
  clients = load(served, KEYS, { clients: 10 });
  browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
    args: ['--no-sandbox', '--disable-dev-shm-usage', '--disable-gpu', '--disable-background-networking'],
  });
}, { timeout: 4 * SOON });

after(async () => {
  await browser?.close();
  await clients?.stop();
  await served?.stop();
  await nodes?.stop();
}, { timeout: 4 * SOON });

// With the default timeout, a busy machine would cause responses with status 503.
const serve = () => proxy([
  ...nodes.flags, '--node-timeout', '5s', '--admin-listen', `127.0.0.1:${adminPort}`, '--allow-force-release',
]);
const hold = (key, uuid, at = served) => ask(at, '/lock/acquire', { key, uuid, lease: 300_000 });
const extend = (key, uuid, at = served) => ask(at, '/lock/extend', { key, uuid, lease: 300_000 });

/** Opens the console. Also returns its errors, warnings and requests to other hosts. */
async function open({ url = served.admin, path = '/', scheme = 'dark', viewport = DESKTOP } = {}) {
  const context = await browser.newContext({ colorScheme: scheme, viewport, serviceWorkers: 'block' });
  const page = await context.newPage();
  page.setDefaultTimeout(SOON);
  const wrong = [];
  page.on('console', (message) => { if (['error', 'warning'].includes(message.type())) wrong.push(message.text()); });
  page.on('pageerror', (error) => wrong.push(String(error)));
  page.on('request', (request) => { if (!request.url().startsWith(`${url}/`)) wrong.push(`asked ${request.url()}`); });
  await page.goto(`${url}${path}`);
  return { page, wrong, close: () => context.close() };
}

const text = (page, selector) => page.locator(selector).innerText();
// `page.waitForFunction` evaluates strings, which the page's content security policy forbids.
const seen = (page, what, condition, argument) => until(what, () => page.evaluate(condition, argument));
const live = (page) => seen(page, 'live', () => document.querySelector('#verdict').textContent.startsWith('Quorum'));

async function shoot(page, name, options) {
  const folder = process.env.CONSOLE_SHOTS;
  if (!folder) return;
  mkdirSync(folder, { recursive: true });
  await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true, ...options });
}

async function violations(page) {
  // Uses the debugger, because the page's policy forbids scripts from other sources.
  await page.evaluate(AXE);
  const { violations: found } = await page.evaluate(() => globalThis.axe.run(document, { resultTypes: ['violations'] }));
  return found.map(({ id, nodes: where }) => `${id}: ${where.map((node) => node.html).join(' | ')}`);
}

test('it shows nodes, load and advice, without errors or requests to other hosts', { timeout: 3 * SOON }, async () => {
  const { page, wrong, close } = await open();
  await live(page);
  assert.equal(await text(page, '#verdict'), 'Quorum: 5 of 5 nodes vote');
  assert.equal(await page.locator('#nodes li[data-state=up]').count(), 5);
  await seen(page, 'load', () => Number.parseFloat(document.querySelector('#load dd')?.textContent) > 1);
  await page.waitForSelector('#keys tr >> text=nightly-report');
  // Advice appears after enough holds.
  await page.waitForSelector('#advice li >> text=of the holds so far end within');
  assert.deepEqual(wrong, []);
  await close();
});

test('the groups of a Redis Cluster get one tile each, which names only the nodes that fail', { timeout: 3 * SOON }, async () => {
  const { page, wrong, close } = await open({ viewport: PHONE });
  await live(page);
  const slots = Array.from({ length: 24 }, (_, index) => ({
    node: `slot ${600 * index}`,
    group: 1 + Math.floor(index / 3),
    ...[2, 3, 4].includes(index) ? { state: 'down', why: 'refused' } : { state: 'up' },
  }));
  const json = { ready: true, quorum: 2, warning: 'no quorum in 1 of 8 groups of nodes', nodes: slots };
  await page.route('**/readyz', (route) => route.fulfill({ json }));
  await seen(page, 'groups', () => document.querySelectorAll('#nodes li').length === 8);
  assert.equal(await text(page, '#verdict'), `Ready, but ${json.warning}`);
  const states = await page.locator('#nodes li').evaluateAll((tiles) => tiles.map((tile) => tile.dataset.state));
  assert.deepEqual(states.slice(0, 3), ['degraded', 'down', 'up']);
  assert.match(await text(page, '[data-node="group 1"]'), /2 of 3 nodes vote\s+slot 1200: refused/);
  await shoot(page, 'groups');
  assert.deepEqual(wrong, []);
  await close();
});

test('markup in names is shown as text', { timeout: 3 * SOON }, async () => {
  for (let turn = 0; turn < 40; turn += 1) await ask(served, '/lock/acquire', { key: HOSTILE, uuid: 'x', retryAttempts: 0 });
  const { page, wrong, close } = await open();
  await seen(page, 'the key', (key) => [...document.querySelectorAll('#keys td')].some((cell) => cell.textContent === key), HOSTILE);
  await page.fill('#search', 'onerror');
  await page.waitForSelector('#held tr >> text=onerror');
  assert.equal(await page.evaluate(() => globalThis.pwned), undefined);
  assert.equal(await page.locator('main img').count(), 0);
  assert.deepEqual(wrong, []);
  await close();
});

test('a name does not change the direction of text', { timeout: 3 * SOON }, async () => {
  const key = 'report\u202efdp.exe';
  for (let turn = 0; turn < 40; turn += 1) await ask(served, '/lock/acquire', { key, uuid: 'x', retryAttempts: 0 });
  const { page, close } = await open();
  await seen(page, 'the key', () => document.querySelector('#keys').textContent.includes('report\\u202efdp.exe'));
  assert.ok(!(await text(page, 'main')).includes('\u202e'));
  await close();
});

const column = (page, id, index) => page.locator(`#${id} td:nth-child(${index})`).allInnerTexts();

test('it shows the locks of other proxies, longest first, with their waiters and a search', { timeout: 3 * SOON }, async () => {
  const other = await proxy([...nodes.flags, '--admin-listen', '127.0.0.1:0']);
  const batch = await Promise.all(Array.from({ length: 120 }, (_, number) => hold(`batch:${number}`, `id#Worker-${number}`, other)));
  const waiting = [1, 2, 3].map(() => ask(served, '/lock/acquire', { key: 'batch:7', wait: 60_000, lease: 10 }));
  const { page, wrong, close } = await open();
  await page.waitForSelector('#awaited tr:has-text("batch:7"):has(td[data-name=Waiters]:text-is("3"))');
  assert.equal((await column(page, 'held', 1))[0], 'stuck-import');
  assert.equal(await page.getAttribute('#held tr:nth-child(2) td:first-child span', 'title'), LONG);
  assert.match(await text(page, '#held-count'), /^1[23]\d, held longest first/);
  await page.click('#held-fold:text-is("Show the first 100")');
  assert.match(await text(page, '#held-shown'), /^This table shows 100 of 1[23]\d locks. Use the search/);
  assert.equal((await column(page, 'held', 1)).filter(Boolean).length, 100);
  assert.ok(!(await page.content()).includes('s3cret'));
  await page.fill('#search', 'worker-119');
  await page.waitForSelector('#locks-count:has-text("1 found among")');
  assert.deepEqual(await column(page, 'held', 1), ['batch:119']);
  await Promise.all(batch.map(({ config }) => ask(other, '/lock/release', config)));
  await Promise.all(waiting);
  assert.deepEqual(wrong, []);

  await page.goto(other.admin);
  await page.waitForSelector('#no-revoke:visible');
  assert.equal(await page.locator('#held button, #awaited button').count(), 0);
  await close();
  await other.stop();
});

test('the charts draw the rate, the wait and the failures', { timeout: 3 * SOON }, async () => {
  await ask(served, '/lock/acquire', { key: 'stuck-import', wait: 0 });
  const { page, wrong, close } = await open();
  for (const chart of ['rate', 'wait', 'errors']) {
    // Axes are grey and lie on the last rows of pixels, as do the values of zero.
    await seen(page, `a line in ${chart}`, (id) => {
      const canvas = document.querySelector(`#${id} canvas`);
      if (!canvas?.width || !canvas.height) return false;
      // The browser warns if the chart's own canvas is read more than once.
      const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d', { willReadFrequently: true });
      copy.drawImage(canvas, 0, 0);
      const { data } = copy.getImageData(0, 0, canvas.width, 0.7 * canvas.height);
      return data.some((red, at) => at % 4 === 0 && data[at + 3] > 200 && Math.abs(red - data[at + 2]) > 60);
    }, chart);
  }
  await seen(page, 'the last second', () => Number(document.querySelectorAll('#rate .u-value')[1].textContent) > 0);
  assert.deepEqual(wrong, []);
  await close();
});

/** Starts proxies on a node of their own, so that a test knows all locks and requests. */
async function quiet(t, count = 1, more = [], env = {}) {
  const server = await cluster(1);
  const flags = [...server.flags, '--node-timeout', '5s', '--admin-listen', '127.0.0.1:0', '--allow-force-release', ...more];
  const proxies = await Promise.all(Array.from({ length: count }, () => proxy(flags, env)));
  t.after(async () => {
    await Promise.all(proxies.map((each) => each.stop()));
    await server.stop();
  });
  return { server, proxies };
}

/** Sends a request that waits until its proxy stops. */
const waitAt = (at, lock) => ask(at, '/lock/acquire', { wait: 60_000, ...lock }).catch(() => {});
const waitersAt = (at, key, count) => until(`${count} waiters for ${key}`, async () => {
  const { locks } = await ask(at, '/lock/list', { prefix: key });
  return locks.find((lock) => lock.key === key)?.waiters === count;
});
/** The cells of a column that have a text, in the rows that a selector finds. */
const cells = async (page, rows, name) => (await page.locator(`${rows} td[data-name="${name}"]`).allTextContents()).filter(Boolean);
const figures = (page) => page.locator('#load div').evaluateAll((all) => Object.fromEntries(
  all.map(({ children: [name, value] }) => [name.textContent, value.textContent])));

test('the figures count the failures that the charts draw', { timeout: 3 * SOON }, async (t) => {
  const { server, proxies: [own] } = await quiet(t);
  // The first request of this long wait fails, and the second one gets the lock.
  await hold('report', 'first', own);
  assert.equal((await ask(own, '/lock/acquire', { key: 'report', uuid: 'second', wait: 1_000 })).acquired, false);
  const second = waitAt(own, { key: 'report', uuid: 'second' });
  await ask(own, '/lock/release', { key: 'report', uuid: 'first' });
  assert.equal((await second).acquired, true);
  const { page, close } = await open({ url: own.admin });
  await until('two of three', async () => (await figures(page)).acquired === '66.7 %');
  assert.equal((await figures(page)).failed, '1 of 3');

  await server.kill(0);
  assert.equal((await ask(own, '/lock/acquire', { key: 'other', retryAttempts: 0 })).status, 503);
  await until('two of four', async () => (await figures(page)).acquired === '50.0 %');
  assert.equal((await figures(page)).failed, '2 of 4');
  await close();
});

describe('figures and advice', { concurrency: true }, () => {
  test('the figures count the requests that limits refuse', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t, 1, ['--max-waiters', '1', '--identity-rate', '10']);
    const { page, wrong, close } = await open({ url: own.admin });
    await hold('report', 'first', own);
    assert.equal((await ask(own, '/lock/acquire', { key: '' })).status, 400);
    assert.equal((await fetch(`${own.api}/lock/acquire`)).status, 405);
    waitAt(own, { key: 'report' });
    await until('the waiter', async () => (await (await fetch(`${own.admin}/insights`)).json()).waiting === 1);
    // The waiter fills one limit. The other one refuses those of these requests that come too fast.
    const refused = await Promise.all(Array.from({ length: 38 }, (_, index) => hold(`job:${index}`, 'owner', own)));
    assert.deepEqual([...new Set(refused.map(({ status }) => status))], [429]);
    await until('all requests', async () => (await figures(page)).failed === '39 of 40');
    const shown = await figures(page);
    assert.deepEqual([shown.acquired, shown['over a limit (429)'], shown['attempts per acquire']], ['2.5 %', '38', '1.0']);
    assert.deepEqual(wrong, []);
    await close();
  });

  test('the requests of the console are not among the problems', { timeout: 3 * SOON }, async (t) => {
    const { server, proxies: [own] } = await quiet(t);
    await server.kill(0);
    const { page, close } = await open({ url: own.admin });
    await page.waitForSelector('#locks-stale:visible');
    assert.equal((await ask(own, '/lock/acquire', { key: 'report', retryAttempts: 0 })).status, 503);
    await until('the request of the client', async () => (await figures(page)).failed === '1 of 1');
    assert.deepEqual(await cells(page, '#problems tr:has-text("a request found no quorum")', 'Times'), ['1']);
    await close();
  });

  test('the advice is that of everlock tune', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    const keys = Array.from({ length: 50 }, (_, index) => `job:${index}`);
    const release = (uuid) => Promise.all(keys.map((key) => ask(own, '/lock/release', { key, uuid })));
    await Promise.all(keys.map((key) => hold(key, 'first', own)));
    const waits = Promise.all(keys.map((key) => waitAt(own, { key, uuid: 'second' })));
    await until('all waiters', async () => (await ask(own, '/lock/list', {})).locks.every(({ waiters }) => waiters === 1));
    await release('first');
    await waits;
    await release('second');
    const { page, close } = await open({ url: own.admin });
    // Both get the same report, since its shares change with time.
    const json = await until('advice on the delay', async () => {
      const report = await (await fetch(`${own.admin}/insights`)).json();
      return report.groups[0].advice.polling && report;
    });
    await page.route('**/insights', (route) => route.fulfill({ json }));
    await page.reload();
    await page.waitForSelector('#advice li');
    const shown = await page.locator('#advice li').allTextContents();
    const printed = everlock(['tune', '-'], { input: JSON.stringify(json) });
    assert.deepEqual(shown, [...printed.matchAll(/^ {2}[!>-] (.*)/gm)].map(([, finding]) => finding));
    assert.match(shown.join(), /(Use a|Keep the) delay of/);
    assert.match(shown.join(), /(Use a|Keep the) lease of/);
    assert.doesNotMatch(`${printed}${await text(page, 'main')}`, /suggest/i);
    await close();
  });
});

test('one failure among more than a thousand acquires is not rounded away', { timeout: 4 * SOON }, async (t) => {
  const { proxies: [own] } = await quiet(t);
  await Promise.all(Array.from({ length: 30 }, async (_, client) => {
    for (let turn = 0; turn < 35; turn += 1) await hold(`job:${client}`, 'owner', own);
  }));
  assert.equal((await ask(own, '/lock/acquire', { key: 'job:0', retryAttempts: 0 })).acquired, false);
  const { page, close } = await open({ url: own.admin });
  await until('almost all', async () => (await figures(page)).acquired === '> 99.9 %');
  await close();
});

test('each lock is in one table, and a table says how many it leaves out', { timeout: 3 * SOON }, async (t) => {
  const { proxies: [own] } = await quiet(t);
  const keys = Array.from({ length: 32 }, (_, index) => `tenant:${String(index).padStart(2, '0')}`);
  for (const key of keys) await hold(key, 'id#web-1', own);
  for (const key of keys.slice(0, 6)) waitAt(own, { key });
  for (const key of keys.slice(0, 6)) await waitersAt(own, key, 1);
  const { page, wrong, close } = await open({ url: own.admin });
  await page.waitForSelector('#awaited tr:nth-child(6)');
  assert.deepEqual(await cells(page, '.locks', 'Key'), keys.slice(0, 16));
  assert.match(await text(page, '#locks-count'), /^32, at/);
  assert.equal(await text(page, '#held-shown'), 'This table shows 10 of 26 locks.');
  assert.equal(await page.locator('#awaited-fold:visible').count(), 0);
  await page.click('#held-fold:text-is("Show all 26")');
  assert.deepEqual(await cells(page, '.locks', 'Key'), keys);
  for (const viewport of [DESKTOP, PHONE]) {
    await page.setViewportSize(viewport);
    const cut = await page.locator('.scroll').evaluateAll((all) => all.filter((box) => box.scrollHeight > box.clientHeight + 1).length);
    assert.equal(cut, 0, 'a table hides rows behind a scroll bar');
  }
  assert.deepEqual(await violations(page), []);

  // The search covers both tables, and an update leaves the table open.
  await page.fill('#search', '3');
  await page.waitForSelector('#locks-count:has-text("5 found among 32")');
  assert.deepEqual(await cells(page, '#awaited', 'Key'), ['tenant:03']);
  assert.deepEqual(await cells(page, '#held', 'Key'), ['tenant:13', 'tenant:23', 'tenant:30', 'tenant:31']);
  await page.fill('#search', '');
  await page.waitForSelector('#held tr:nth-child(26)');
  await page.click('#held-fold:text-is("Show only 10")');
  assert.equal(await page.locator('#held tr').count(), 10);

  // Without `split`, the route returns all locks as held, and searches only among these.
  const headers = { 'x-everlock-console': '1', 'content-type': 'application/json' };
  const whole = await (await fetch(`${own.admin}/console/locks`, { method: 'POST', headers, body: '{"search":"3"}' })).json();
  assert.deepEqual([whole.matching, whole.held.length, whole.withWaiters, whole.awaited.length], [5, 5, 6, 6]);
  assert.deepEqual(wrong, []);
  await close();
});

test('a semaphore has its permits and its waiters once, and a row for each holder', { timeout: 3 * SOON }, async (t) => {
  const { proxies: [other, own] } = await quiet(t, 2);
  const take = async (key, note, permits, count = 1) => {
    assert.equal((await ask(other, '/lock/acquire', { key, uuid: `id#${note}`, permits, take: count, lease: 300_000 })).acquired, true);
  };
  // The lowest limit of the holders is the one that counts.
  for (const [note, permits] of [['web-1', 3], [HOSTILE, 3], ['web-3', 5]]) await take('exports', note, permits);
  for (let index = 0; index < 23; index += 1) await take('crawlers', `crawler-${index}`, 50, index === 7 ? 12 : 1);
  await ask(other, '/lock/acquire', { key: 'catalogue', shared: true, lease: 300_000 });
  waitAt(own, { key: 'exports', permits: 3 });
  await waitersAt(own, 'exports', 1);
  const { page, wrong, close } = await open({ url: own.admin });
  await page.waitForSelector('#awaited tr:nth-child(3)');
  assert.deepEqual(await cells(page, '#awaited', 'Waiters'), ['1']);
  assert.deepEqual(await cells(page, '#awaited', 'Kind'), ['semaphore, 3 of 3 permits taken, 3 holders']);
  assert.deepEqual(await cells(page, '#awaited', 'Holder'), ['web-1', HOSTILE, 'web-3']);
  assert.deepEqual(await cells(page, '#held', 'Kind'), ['semaphore, 34 of 50 permits taken, 23 holders', 'shared']);
  assert.equal((await cells(page, '#held', 'Holder'))[20], 'and 3 more holders Show all');
  assert.deepEqual(await violations(page), []);
  await shoot(page, 'semaphore');

  await page.click('#awaited tr:has-text("web-3") button');
  assert.equal(await text(page, '#revoke-key'), 'exports');
  await page.click('#revoke-yes');
  await page.waitForSelector('#awaited tr:has-text("web-3") >> text="revoked"');
  assert.equal(await page.locator('#awaited >> text="revoked"').count(), 1);
  assert.deepEqual(wrong, []);
  await close();
});

// With more pages at a time, their requests time out on a busy machine.
describe('controls and texts', { concurrency: 3 }, () => {
  test('the row of a holder ends only that one, and a row of its own ends all', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    const { page, wrong, close } = await open({ url: own.admin });
    for (const [key, kind] of Object.entries({ exports: { permits: 3 }, catalogue: { shared: true } })) {
      for (const note of ['web-1', 'web-2', 'web-3']) await ask(own, '/lock/acquire', { key, uuid: `id#${note}`, lease: 300_000, ...kind });
      const revoked = async () => (await ask(own, '/lock/list', {})).locks.flatMap(({ holders }) => holders.map((it) => it.revoked));
      await page.fill('#search', key);
      await page.waitForSelector(`#held td:text-is("${key}")`);
      await page.click('#held tr:has-text("web-2") button');
      await page.click('#revoke-yes');
      await page.waitForSelector('#held tr:has-text("web-2") >> text="revoked"');
      assert.deepEqual(await revoked(), [false, true, false]);
      assert.deepEqual(await cells(page, '#held', 'Action'), ['Revoke', 'revoked ', 'Revoke', 'Release all by force']);
      await shoot(page, 'release-all');
      await page.click('#held tr:has-text("The whole lock: 3 holders") button');
      assert.match(await text(page, '#force'), /^Release all by force\?[^]*web-1, web-2, web-3/);
      await page.click('#force-yes');
      await page.waitForSelector(`#revoked:has-text("${key} was released by force at")`);
      assert.deepEqual(await revoked(), []);
    }
    assert.deepEqual(wrong, []);
    await close();
  });

  test('a holder after the twentieth can be opened and revoked', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    // All numbers have two digits, since the row of `reader-2` would contain `reader-22` at an age of 2 s.
    for (let index = 0; index < 23; index += 1) {
      await ask(own, '/lock/acquire', { key: 'catalogue', uuid: `id#reader-${String(index).padStart(2, '0')}`, shared: true, lease: 300_000 });
    }
    const { page, wrong, close } = await open({ url: own.admin });
    await page.click('#held button:text-is("Show all")');
    await page.click('#held tr:has-text("reader-22") button');
    await page.click('#revoke-yes');
    await page.waitForSelector('#held tr:has-text("reader-22") >> text="revoked"');
    const { locks: [{ holders }] } = await ask(own, '/lock/list', {});
    assert.deepEqual(holders.filter(({ revoked }) => revoked).map(({ note }) => note), ['reader-22']);
    await shoot(page, 'opened');
    await page.click('#held button:text-is("Show only 20")');
    await page.waitForSelector('#held >> text=and 3 more holders');
    assert.deepEqual(wrong, []);
    await close();
  });

  test('a job shows the outcome of its run', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    const job = { key: 'report', uuid: 'id#web-1', period: 86_400_000 };
    await ask(own, '/lock/acquire', job);
    await ask(own, '/lock/release', { ...job, outcome: 'failed', exitCode: 3 });
    const { page, close } = await open({ url: own.admin });
    t.after(close);
    await page.waitForSelector('#held button');
    assert.deepEqual(await cells(page, '#held', 'Kind'), ['job, failed, exit code 3']);
  });

  test('the dialog for a job that has ended says that it can run again', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    const job = { key: 'report', uuid: 'id#web-1', minHold: 3_600_000 };
    await ask(own, '/lock/acquire', { ...job, lease: 60_000 });
    await ask(own, '/lock/release', job);
    const runAgain = async () => (await ask(own, '/lock/acquire', { key: 'report', uuid: 'id#web-2', lease: 300_000, wait: 0 })).acquired;
    const { page, close } = await open({ url: own.admin });
    await page.click('#held button');
    assert.match(await text(page, '#revoke'), /free at once, so the job can run again/);
    assert.doesNotMatch(await text(page, '#revoke'), /keeps it until/);
    await shoot(page, 'finished', { fullPage: false });
    assert.equal(await runAgain(), false);
    await page.click('#revoke-yes');
    await page.waitForSelector('#revoked:visible:has-text("Its lock has ended")');
    assert.equal(await runAgain(), true);
    await page.click('#held tr:has-text("web-2") button');
    assert.match(await text(page, '#revoke'), /^Revoke this holder\?[^]*keeps it until/);
    assert.doesNotMatch(await text(page, '#revoke'), /free at once/);
    await close();
  });

  test('a dialog sends one request, and offers no Cancel while that is under way', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    await hold('report', 'id#web-1', own);
    const { page, wrong, close } = await open({ url: own.admin });
    for (const [id, route, label, notice] of [
      ['revoke', 'revoke', 'Revoke', 'is revoked'], ['force', 'force-release', 'Release by force', 'was released by force'],
    ]) {
      const sent = [];
      await page.route(`**/console/${route}`, (request) => { sent.push(request); });
      await page.click(`#held button:text-is("${label}")`);
      await page.dblclick(`#${id}-yes`);
      for (const key of ['Enter', 'Escape', 'Escape']) await page.keyboard.press(key);
      await until('the request', () => sent.length);
      assert.deepEqual([sent.length, await page.isVisible(`#${id}`), await page.isEnabled(`#${id}-no`)], [1, true, false]);
      await shoot(page, `sent-${id}`, { fullPage: false });
      await sent[0].continue();
      await page.waitForSelector(`#revoked:visible:has-text("${notice}")`);
      assert.deepEqual([sent.length, await page.isVisible(`#${id}`)], [1, false]);
    }
    assert.deepEqual((await ask(own, '/lock/list', {})).locks, []);
    assert.deepEqual(wrong, []);

    // A request without a response may have arrived.
    await hold('report', 'id#web-2', own);
    await page.route('**/console/revoke', (request) => request.abort());
    await page.click('#held tr:has-text("web-2") button');
    await page.click('#revoke-yes');
    await page.waitForSelector('#revoke-error:has-text("may or may not have worked")');
    await page.keyboard.press('Escape');
    await page.waitForSelector('#revoke', { state: 'hidden' });
    await close();
  });

  test('a name of --admin-host shows and revokes locks without a token', { timeout: 3 * SOON }, async (t) => {
    // Chromium takes each name below localhost for loopback, without DNS.
    const { proxies: [own] } = await quiet(t, 1, ['--admin-host', 'console.localhost']);
    await hold('report', 'id#web-1', own);
    const { page, wrong, close } = await open({ url: own.admin.replace('127.0.0.1', 'console.localhost') });
    await page.click('#held tr:has-text("web-1") button');
    await page.click('#revoke-yes');
    await page.waitForSelector('#held >> text="revoked"');
    assert.deepEqual(wrong, []);
    assert.equal((await page.goto(own.admin.replace('127.0.0.1', 'other.localhost'))).status(), 400);
    await close();
  });

  test('the notice of a revocation goes with its holder', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    await hold('report', 'first#web-1', own);
    const { page, close } = await open({ url: own.admin });
    await page.click('#held button');
    await page.click('#revoke-yes');
    await page.waitForSelector('#held button:text-is("Release by force")');
    assert.match(await page.locator('#revoked:visible').innerText(), /is revoked/);
    await ask(own, '/lock/release', { key: 'report', uuid: 'first#web-1' });
    await hold('report', 'second#web-2', own);
    await page.fill('#search', 'report');
    await page.waitForSelector('#held tr >> text=web-2');
    assert.equal(await page.locator('#revoked:visible').count(), 0);
    await close();
  });

  test('the search ignores spaces around it, and shows the holder that it finds', { timeout: 3 * SOON }, async (t) => {
    const { proxies: [own] } = await quiet(t);
    for (let index = 0; index < 23; index += 1) {
      await ask(own, '/lock/acquire', { key: 'crawlers', uuid: `id#crawler-${index}`, permits: 50, lease: 300_000 });
    }
    const { page, close } = await open({ url: own.admin });
    for (const [search, first] of [['crawler-22', 'crawler-22'], [' Crawler-21  ', 'crawler-21'], ['  ', 'crawler-0']]) {
      await page.fill('#search', search);
      await page.waitForSelector(`#held tr:first-child td:text-is("${first}")`);
    }
    assert.match(await text(page, '#locks-count'), /^1, at/);
    await close();
  });

  test('names and notes stay text everywhere, and the page gets no owner id or API key', { timeout: 3 * SOON }, async (t) => {
    const env = { EVERLOCK_API_KEY_SECRETS: 'a-secret-that-signs-keys-0123456789abcdef' };
    const { proxies: [keyed] } = await quiet(t, 1, ['--auth', 'keys'], env);
    const own = { ...keyed, apiKey: everlock(['keys', 'issue', '--identity', 'acme'], { env }).trim() };
    const [key, note] = ['key', 'note'].map((it) => `${it}\n\u001b[2J<img src=x>`);
    const [shownKey, shownNote] = ['key', 'note'].map((it) => `${it}\\u000a\\u001b[2J<img src=x>`);
    // The proxy takes API keys once it has read the deleted ones.
    // The lease of this lock ends before its release, which the problems and the advice report.
    await until('the first lock', async () => (await ask(own, '/lock/acquire', { key, uuid: 's3cret-late', lease: 500 })).acquired);
    assert.equal((await waitAt(own, { key, uuid: `s3cret#${note}`, lease: 300_000 })).acquired, true);
    await ask(own, '/lock/release', { key, uuid: 's3cret-late' });
    await hold('plain', 's3cret-without-a-note', own);
    const { page, wrong, close } = await open({ url: own.admin });
    const received = [];
    page.on('requestfinished', (request) => received.push(request.response().then((it) => it.text()).catch(() => '')));
    await page.waitForSelector('#held tr >> text=plain');
    await page.fill('#search', shownNote);
    await page.waitForSelector('#locks-count:has-text("1 found among")');
    await page.click('#held button');
    await page.click('#revoke-yes');
    await page.click('#held button:text-is("Release by force")');
    for (const id of ['held', 'revoke', 'revoked', 'force']) {
      for (const part of [shownKey, shownNote]) assert.ok((await page.textContent(`#${id}`)).includes(part), `${part} in ${id}`);
    }
    await page.click('#force-yes');
    await page.waitForSelector('#problems >> text=was released by force');
    await page.fill('#search', '');
    await page.waitForSelector('#held tr >> text=plain');
    for (const id of ['problems', 'keys', 'advice']) assert.match(await text(page, `#${id}`), /key\\u000a\\u001b\[[2#]J<img src=x>/, id);
    assert.equal(await page.locator('img').count(), 0);
    const all = [await page.content(), ...await Promise.all(received)].join();
    assert.ok(all.includes('"troubles"') && all.includes('"plain"'));
    for (const secret of ['s3cret', own.apiKey.slice(-20)]) assert.ok(!all.includes(secret), secret);
    assert.deepEqual(wrong, []);
    await close();
  });

  test('the page of the API has the types of items, and explains notes', { timeout: 3 * SOON }, async () => {
    const { page, wrong, close } = await open({ url: served.api, path: '/docs' });
    assert.match(await text(page, '#schema-ListResponse dt:has(code:text-is("locks"))'), /array of ListedLock/);
    await page.click('#acquire dt:has(code:text-is("uuid")) a');
    assert.match(await text(page, ':target'), /may end in # and a note/);
    assert.deepEqual(wrong, []);
    await close();
  });
});

describe('other kinds of servers', { concurrency: true }, () => {
  /** Opens the console of a new proxy, and revokes a holder of a semaphore there. */
  async function revokeOn(t, start) {
    const servers = await start();
    t.after(servers.stop);
    const own = await proxy([...servers.flags, '--node-timeout', '5s', '--admin-listen', '127.0.0.1:0', '--allow-force-release']);
    t.after(own.stop);
    const lock = (note) => ({ key: 'exports', uuid: `id#${note}`, permits: 9, lease: 240_000 });
    for (const note of ['web-1', 'web-2']) {
      await until('a grant', async () => (await ask(own, '/lock/acquire', { ...lock(note), take: 2 })).acquired);
    }
    const { page, wrong, close } = await open({ url: own.admin });
    t.after(close);
    await page.waitForSelector('#verdict.good');
    await page.click('#held tr:has-text("web-2") button');
    assert.deepEqual(await cells(page, '#held', 'Kind'), ['semaphore, 4 of 9 permits taken, 2 holders']);
    await page.click('#revoke-yes');
    await page.waitForSelector('#held tr:has-text("web-2") >> text="revoked"');
    assert.equal((await ask(own, '/lock/extend', lock('web-2'))).code, 'revoked');
    assert.equal((await ask(own, '/lock/extend', lock('web-1'))).extended, true);
    assert.deepEqual(wrong, []);
    return { servers, own, page };
  }

  test('under Sentinel, it revokes a holder and shows the pause after a failover', { timeout: 4 * SOON }, async (t) => {
    const { servers, page } = await revokeOn(t, underSentinel);
    assert.equal(await text(page, '#verdict'), 'Quorum: 1 of 1 nodes vote');
    await servers.failOver();
    await page.waitForSelector('#verdict:text-is("Paused: no new locks")');
    await page.waitForSelector('#nodes li[data-state=paused]');
    assert.match(await text(page, '#paused'), /New locks return in/);
    await shoot(page, 'sentinel');
  });

  test('on a Redis Cluster, it revokes a holder and shows the locks while a primary is down', { timeout: 4 * SOON }, async (t) => {
    const { servers, own, page } = await revokeOn(t, redisCluster);
    const groups = await page.locator('#nodes li[data-node^="group "][data-state=up]:has-text("3 of 3 nodes vote")').count();
    assert.ok(groups > 0 && groups === await page.locator('#nodes li').count());
    await servers.kill(0);
    await until('all groups', async () => await page.locator('#nodes li[data-state=degraded]').count() === groups);
    assert.equal(await text(page, '#verdict'), `Quorum, but only ${2 * groups} of ${3 * groups} nodes vote`);
    // These names are spread over the groups.
    for (let index = 0; index < 8; index += 1) assert.equal((await hold(`job:${index}`, 'id#web-3', own)).acquired, true);
    await page.fill('#search', 'job:');
    await page.waitForSelector('#locks-count:has-text("8 found among 9")');
    await shoot(page, 'redis-cluster');
  });
});

test('a key shows the longest wait at this proxy, with all of its requests', { timeout: 3 * SOON }, async (t) => {
  const { proxies: [own, other] } = await quiet(t, 2);
  for (const key of ['here', 'there']) await hold(key, 'id#web-1', own);
  waitAt(other, { key: 'there' });
  await waitersAt(own, 'there', 1);
  const { page, wrong, close } = await open({ url: own.admin });
  await page.waitForSelector('#awaited tr >> text=there');
  assert.deepEqual(await cells(page, '#awaited', 'Longest wait'), ['unknown']);
  assert.match(await page.locator('#own-waits:visible').innerText(), /at this proxy.*elsewhere may have waited longer/);

  // No request of this wait lasts for more than a second, unless the machine is slow.
  let isWaiting = true;
  const began = Date.now();
  const waiting = (async () => { while (isWaiting) await waitAt(own, { key: 'here', uuid: 'patient', wait: 1_000 }); })();
  t.after(() => { isWaiting = false; });
  for (const [where, shown] of Object.entries({
    lock: async () => (await cells(page, '#awaited tr:has(td:text-is("here"))', 'Longest wait'))[0],
    key: async () => (await cells(page, '#keys tr:has(td:text-is("here"))', 'Longest wait now'))[0],
    load: async () => (await figures(page))['longest wait now'],
  })) {
    const seconds = await until(`a wait of 5 s for the ${where}`, async () => {
      const value = Number(/^([\d.]+) s$/.exec(await shown())?.[1]);
      return value >= 5 && value;
    });
    assert.ok(seconds <= (Date.now() - began) / 1_000 + 0.1, `${seconds} s for the ${where}`);
  }
  isWaiting = false;
  await waiting;
  await until('no wait', async () => (await figures(page))['longest wait now'] === '–');
  assert.deepEqual(wrong, []);
  await close();
});

test('a lock is revoked after a question, and never a later holder', { timeout: 3 * SOON }, async () => {
  const key = `revoke-me/${LONG.slice(0, 400)}`;
  await hold(key, 'first#web-1');
  const { page, close } = await open({ viewport: PHONE });
  await page.fill('#search', 'revoke-me');
  await page.waitForSelector('#locks-count:has-text("1 found among")');
  await page.click('#held button');
  await page.keyboard.press('Enter');
  await page.waitForSelector('#revoke', { state: 'hidden' });
  assert.equal((await extend(key, 'first#web-1')).extended, true, 'the default is to cancel');

  await page.click('#held button');
  assert.deepEqual(await violations(page), []);
  await ask(served, '/lock/release', { key, uuid: 'first#web-1' });
  await hold(key, 'second#web-2');
  await page.click('#revoke-yes');
  await page.waitForSelector('#revoke-error:has-text("nothing was revoked")');
  await shoot(page, 'revoke', { fullPage: false });
  assert.equal((await extend(key, 'second#web-2')).extended, true);

  await page.click('#revoke-no');
  await page.click('#held tr:has-text("web-2") button');
  await page.click('#revoke-yes');
  await page.waitForSelector('#held td >> text="revoked"');
  assert.equal((await extend(key, 'second#web-2')).code, 'revoked');
  await page.waitForSelector('#problems >> text=was revoked through the console');
  await close();
});

test('a page of another site can neither read nor revoke locks', { timeout: 3 * SOON }, async () => {
  const { locks: [{ key, holders: [{ acquisition }] }] } = await ask(served, '/lock/list', { prefix: 'stuck-import' });
  const site = createServer((_, response) => response.setHeader('content-type', 'text/html').end('<title>another site</title>'));
  await new Promise((done) => { site.listen(0, '127.0.0.1', done); });
  const { page, close } = await open({ url: `http://127.0.0.1:${site.address().port}` });
  const results = await page.evaluate(async ([admin, body]) => {
    const headers = { 'content-type': 'application/json', 'x-everlock-console': '1' };
    const sent = [['locks', { headers }], ['revoke', { headers }], ['revoke', { mode: 'no-cors', body: new Blob([body]) }]]
      .map(([route, options]) => fetch(`${admin}/console/${route}`, { method: 'POST', body, ...options }));
    return (await Promise.allSettled(sent)).map(({ value }) => value?.type ?? 'refused');
  }, [served.admin, JSON.stringify({ key, acquisition })]);
  assert.deepEqual(results.slice(0, 2), ['refused', 'refused']);
  assert.equal((await extend(key, 's3cret#web-1/import.sh')).extended, true);
  await close();
  site.close();
});

test('a node that lost its data is shown while it is rebuilt, and afterwards among the problems', { timeout: 3 * SOON }, async () => {
  const { page, close } = await open();
  await live(page);
  // A rebuild is shorter than the interval of the page, so the page gets a state that this test has caught.
  const headers = { 'x-everlock-console': '1', 'content-type': 'application/json' };
  await nodes.flush(4);
  const state = await until('the rebuild', async () => {
    const activity = await (await fetch(`${served.admin}/console/activity`, { method: 'POST', headers, body: '{}' })).json();
    const readyz = await (await fetch(`${served.admin}/readyz`)).json();
    if (activity.rebuilds.length && readyz.nodes[4].state === 'guarded') return { activity, readyz };
    if (readyz.nodes[4].state === 'up' && JSON.stringify(activity).includes('was rebuilt')) await nodes.flush(4);
    return false;
  });
  for (const [route, json] of Object.entries(state)) await page.route(`**/${route}`, (asked) => asked.fulfill({ json }));
  await page.waitForSelector(`#nodes li[data-state=rebuilding][data-node="${nodes.names[4]}"]:has-text("locks are copied so far")`);
  await shoot(page, 'rebuilding');
  await page.unrouteAll();
  await page.waitForSelector('#problems >> text=was rebuilt with');
  await page.waitForSelector('#verdict.good');
  await close();
});

for (const [scheme, viewport, name] of [
  ['dark', DESKTOP, 'desktop-dark'], ['light', DESKTOP, 'desktop-light'], ['light', PHONE, 'phone'],
]) {
  test(`the page is accessible: ${name}`, { timeout: 3 * SOON }, async () => {
    const { page, wrong, close } = await open({ scheme, viewport });
    await page.waitForSelector('#keys tr >> text=nightly-report');
    await page.waitForSelector('#held tr >> text=stuck-import');
    assert.deepEqual(await violations(page), []);
    const [wide, shown] = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
    assert.ok(wide <= shown, `the page is ${wide} px wide, the screen ${shown} px`);
    await shoot(page, name);
    assert.deepEqual(wrong, []);
    await close();
  });
}

test('the page requires the admin token', { timeout: 3 * SOON }, async (t) => {
  const guarded = await proxy(['--dev', '--admin-listen', '127.0.0.1:0'], { EVERLOCK_ADMIN_TOKEN: TOKEN });
  t.after(guarded.stop);
  const { page, close } = await open({ url: guarded.admin });
  await page.waitForSelector('#token:visible');
  // No header can have the second one, and the proxy takes no header as long as the third one.
  for (const token of ['a-wrong-one-0123456789abcdef0123456789', 'пароль', 'x'.repeat(100_000)]) {
    await page.fill('#token', token);
    await page.press('#token', 'Enter');
    await page.waitForSelector('#locked-note:visible >> text=That is not the token');
  }
  assert.deepEqual(await violations(page), []);
  await page.fill('#token', TOKEN);
  await page.press('#token', 'Enter');
  await live(page);
  await page.waitForSelector('#nodes li[data-state=up]');
  assert.match(await text(page, '#keys'), /None/);
  await shoot(page, 'empty');
  await close();
});

test('the pause is shown with its cause, its end and the reclaimed locks', { timeout: 4 * SOON }, async (t) => {
  const server = await cluster(1);
  t.after(server.stop);
  const own = await proxy([...server.flags, '--node-timeout', '5s', '--admin-listen', '127.0.0.1:0', '--allow-force-release']);
  t.after(own.stop);
  const lock = { key: 'import', uuid: 's3cret#web-1', lease: 240_000 };
  const { receipt } = await ask(own, '/lock/acquire', lock);
  server.flush(0);
  await until('a reclaim', async () => (await ask(own, '/lock/extend', { ...lock, receipt, validFor: 120_000 })).status === 200);
  const { page, close } = await open({ url: own.admin });
  await page.waitForSelector('#verdict.bad');
  assert.equal(await text(page, '#verdict'), 'Paused: no new locks');
  assert.match(await text(page, '#paused'), /return in [\d.]+ min, at \d.*lost its data.*by renewing/);
  await page.waitForSelector('#held tr >> text=web-1');
  await page.waitForSelector('#partial:visible');
  assert.equal(await page.locator('#held button').count(), 0);
  assert.doesNotMatch(await text(page, 'body'), /marker|are needed|resume|s3cret|outdated/);
  assert.deepEqual(await violations(page), []);
  await shoot(page, 'paused');
  server.endPause();
  await live(page);
  await page.waitForSelector('#held button');
  assert.equal(await page.locator('#paused:visible, #partial:visible').count(), 0);
  await close();
});

test('dead nodes and a lost quorum are shown within seconds', { timeout: 4 * SOON }, async () => {
  const { page, close } = await open();
  await live(page);
  await nodes.kill(0);
  await page.waitForSelector(`#nodes li[data-state=down][data-node="${nodes.names[0]}"]`, { timeout: 10_000 });
  assert.equal(await text(page, '#verdict'), 'Quorum, but only 4 of 5 nodes vote');
  assert.deepEqual(await violations(page), []);
  await shoot(page, 'node-down');
  await nodes.kill(1);
  await nodes.kill(2);
  await page.waitForSelector('#verdict.bad', { timeout: 10_000 });
  assert.match(await text(page, '#verdict'), /too few others can grant locks.*2 of 5 nodes vote, 3 are needed/);
  await page.waitForSelector('#locks-stale:visible');
  await shoot(page, 'no-quorum');
  await close();
});

test('the page shows when the proxy is down and when it is back', { timeout: 4 * SOON }, async () => {
  const { page, close } = await open();
  // The previous test left the cluster without a quorum.
  await page.waitForSelector('#verdict.bad');
  await clients.stop();
  await served.stop();
  await page.waitForSelector('#stale:visible');
  assert.match(await text(page, '#stale'), /does not respond.*Last response: \d/);
  assert.match(await text(page, '#verdict'), /unknown/);
  await shoot(page, 'gone');
  served = await serve();
  await page.waitForSelector('#stale', { state: 'hidden' });
  await page.waitForSelector('#verdict.bad');
  await close();
});
