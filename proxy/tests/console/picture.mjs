// Takes the screenshot docs/reference/console.png with real nodes, after one minute of load. Run
// `npm run picture`, and check the screenshot before you commit it.
//
//   node picture.mjs [FOLDER]     also saves screenshots of the whole page and of a phone in FOLDER

import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

import { ask, cluster, load, proxy } from './servers.mjs';

const TARGET = fileURLToPath(new URL('../../../docs/reference/console.png', import.meta.url));
const KEYS = [
  () => 'nightly-report', (turn) => `order:${1000 + (turn % 40)}:pay`, (turn) => `user:${turn % 25}:cart`,
  (turn) => `invoice/${turn % 9}/send`, () => 'search-index', (turn) => `order:${1000 + (turn % 7)}:pay`,
];

const nodes = await cluster(5, { durable: true });
const served = await proxy([...nodes.flags, '--admin-listen', '127.0.0.1:0', '--allow-force-release']);
for (const [key, note] of [['billing:close-month', 'web-1/close.sh'], ['leader', 'scheduler-2']]) {
  await ask(served, '/lock/acquire', { key, uuid: `id#${note}`, lease: 120_000 });
}
for (const number of [1, 2, 3]) {
  await ask(served, '/lock/acquire', { key: 'exports', permits: 3, uuid: `id#worker-${number}`, lease: 120_000 });
}
for (let number = 1; number <= 24; number += 1) {
  await ask(served, '/lock/acquire', { key: `tenant:${number}:import`, uuid: `id#web-${1 + (number % 3)}/import.sh`, lease: 120_000 });
}
// The last of these still wait when the pictures are taken.
const wait = (lock) => ask(served, '/lock/acquire', lock).catch(() => {});
const waiters = setInterval(() => {
  wait({ key: 'billing:close-month', wait: 12_000 });
  wait({ key: 'exports', permits: 3, wait: 7_000 });
}, 4_000);
const clients = load(served, KEYS, { clients: 8, hold: 90, pause: 200 });
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
  args: ['--no-sandbox', '--disable-dev-shm-usage', '--disable-gpu', '--disable-background-networking'],
});

async function shot(path, { fullPage, ...context }) {
  const opened = await browser.newContext({ colorScheme: 'dark', ...context });
  const page = await opened.newPage();
  await page.goto(served.admin);
  await page.waitForSelector('#keys tr >> text=nightly-report');
  await page.waitForSelector('#awaited tr >> text=close-month');
  // The picture in the manual ends below the charts.
  const { y, height } = await page.locator('section:has(.charts)').boundingBox();
  const clip = fullPage ? undefined : { x: 0, y: 0, width: context.viewport.width, height: y + height + 10 };
  await page.screenshot({ path, fullPage: true, clip });
  await opened.close();
}

try {
  await sleep(60_000);
  await shot(TARGET, { viewport: { width: 1280, height: 830 } });
  const folder = process.argv[2];
  if (folder) {
    await shot(join(folder, 'console-whole.png'), { viewport: { width: 1280, height: 900 }, fullPage: true });
    await shot(join(folder, 'console-phone.png'), { viewport: { width: 360, height: 740 }, fullPage: true });
  }
} finally {
  clearInterval(waiters);
  await clients.stop();
  await browser.close();
  await served.stop();
  await nodes.stop();
}
