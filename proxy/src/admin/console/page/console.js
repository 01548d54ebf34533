// The console: requests the state of the proxy every two seconds, and shows it.

import { ended, showCharts } from './charts.js';
import { TOKEN, byId, duration, element, foldedTable, number, pause, post, request, say, table, time } from './dom.js';
import { followLocks } from './locks.js';

const INTERVAL = 2_000;

/** A share that is never rounded to none or to all. */
function percent(part, whole) {
  if (!whole) return '–';
  if (part > 0 && 1_000 * part < whole) return '< 0.1 %';
  if (part < whole && 1_000 * (whole - part) < whole) return '> 99.9 %';
  return `${((100 * part) / whole).toFixed(1)} %`;
}

const average = (total, count) => (count ? (total / count).toFixed(1) : '–');
const wait = ({ waitMs, acquires, refused }) => Math.round(waitMs / (acquires - refused || 1));

function verdict(kind, text) {
  const shown = byId('verdict');
  if (shown.textContent !== text) shown.textContent = text;
  shown.className = kind;
}

const STATES = { up: 'good', guarded: 'warn', paused: 'warn', rebuilding: 'warn', degraded: 'warn', down: 'bad' };

function details({ votesIn, why, copiedLocks }) {
  if (copiedLocks !== undefined) return `${why}, ${number(copiedLocks)} locks are copied so far`;
  return votesIn ? `${why}, votes in ${duration(votesIn)}` : why ?? 'votes';
}

function tile(name, state, ...texts) {
  return element('li', { 'data-node': name, 'data-state': state },
    element('strong', {}, name), element('span', { class: STATES[state] }, state), ...texts.map((text) => element('span', {}, text)));
}

/** A group of a Redis Cluster, with only those of its nodes that don't vote. */
function groupTile(group, nodes, quorum) {
  const missing = nodes.filter((node) => node.state !== 'up');
  const voting = nodes.length - missing.length;
  const degraded = voting < quorum ? 'down' : 'degraded';
  return tile(`group ${group}`, missing.length ? degraded : 'up', `${voting} of ${nodes.length} nodes vote`,
    ...missing.map((node) => `${node.node}: ${details(node)}`));
}

function showPause(paused) {
  byId('paused').hidden = !paused;
  if (!paused) return;
  const { endsIn, why, holders } = paused;
  say('paused', `New locks return in ${duration(endsIn)}, at ${time(Date.now() + endsIn)}: ${why}. Holders ${holders}.`);
}

function showNodes({ ready, code, message, warning, quorum, nodes }, rebuilds, paused) {
  for (const { node, copiedLocks } of rebuilds) {
    const guarded = nodes.find((other) => other.node === node && other.state === 'guarded');
    if (guarded) Object.assign(guarded, { state: 'rebuilding', copiedLocks });
  }
  const voting = nodes.filter((node) => node.state === 'up').length;
  const groups = [...new Set(nodes.map((node) => node.group).filter(Boolean))];
  const votes = `${voting} of ${nodes.length} nodes vote`;
  if (paused && !paused.groups && code !== 'draining') verdict('bad', 'Paused: no new locks');
  else if (paused?.groups && ready) verdict('bad', `Paused in ${paused.groups} groups${warning ? `; ${warning}` : ''}`);
  else if (!ready && nodes.length === 1) verdict('bad', `Not ready: ${message}.`);
  else if (!ready) verdict('bad', `Not ready: ${message}. ${votes}, ${quorum} are needed${groups.length ? ' in each group' : ''}.`);
  else if (warning) verdict('bad', `Ready, but ${warning}`);
  else if (voting < nodes.length) verdict('warn', `Quorum, but only ${votes}`);
  else verdict('good', `Quorum: ${votes}`);
  byId('nodes').replaceChildren(...groups.length
    ? groups.map((group) => groupTile(group, nodes.filter((node) => node.group === group), quorum))
    : nodes.map((node) => tile(node.node, paused && node.state === 'guarded' ? 'paused' : node.state, details(node))));
}

/** The figures count the same minute as the charts below them. Without that, they count the `load`, and no chart is drawn. */
function showLoad({ load, waiting, waitedMs }, minute) {
  const { counts } = minute ?? {};
  const { acquires, acquired, refused, attempts, windowMs } = minute
    ? { ...counts, acquires: ended(counts), refused: counts.overloaded + counts.rejected, windowMs: 1_000 * minute.seconds.length }
    : load;
  const figures = {
    'acquires per second': average(1_000 * acquires, windowMs),
    'attempts per acquire': average(attempts, acquires - refused),
    acquired: percent(acquired, acquires),
    failed: `${number(acquires - acquired)} of ${number(acquires)}`,
    ...minute
      ? {
        'over a limit (429)': number(counts.overloaded),
        'median wait': duration(minute.p50Micros === null ? null : Math.round(minute.p50Micros / 1_000)),
      }
      : { 'average wait': duration(wait(load)) },
    waiting: number(waiting),
    'longest wait now': duration(waitedMs),
  };
  byId('load').replaceChildren(...Object.entries(figures)
    .map(([name, value]) => element('div', {}, element('dt', {}, name), element('dd', {}, value))));
}

function showKeys({ keys, version }) {
  table('keys', keys.map((row) => [row.key, row.identity, number(row.acquires), row.waiting, duration(row.waitedMs),
    average(row.attempts, row.acquires), percent(row.acquires - row.acquired, row.acquires), duration(wait(row)), percent(row.occupiedMs, row.windowMs)]));
  byId('version').textContent = `everlock ${version}`;
}

/**
 * The findings are the sentences that `everlock tune` prints. Groups that only need more samples are left out, as is a
 * lock that is always held while nobody else wants it.
 */
function showAdvice({ groups }) {
  const isKnown = ({ lease, polling, findings, cost }) => lease || polling
    || findings.some(({ weight, about }) => weight !== 'note' && (about !== 'utilisation' || cost.wastedAttempts > 0));
  const finding = ({ weight, text }) => element('li', { class: { warning: 'warn', note: 'wait' }[weight] ?? '' }, text);
  const rows = ({ group, identity, advice }) => [[group, identity, element('ul', {}, ...advice.findings.map(finding))]];
  foldedTable('advice', groups.filter(({ advice }) => isKnown(advice)), rows, { noun: 'groups', empty: 'None yet' });
}

function showProblems(troubles) {
  const rows = ({ at, about, what, times }) => [[time(at), about, what, number(times)]];
  foldedTable('problems', troubles, rows, { noun: 'problems' });
}

/** Waits until the operator has entered a token. */
function unlock() {
  const wrong = sessionStorage.getItem(TOKEN) !== null;
  verdict('wait', 'The admin token is needed');
  byId('locked-note').textContent = wrong ? 'That is not the token.' : '';
  byId('locked').hidden = false;
  byId('content').hidden = true;
  byId('stale').hidden = true;
  byId('token').focus();
  return new Promise((entered) => {
    byId('locked').addEventListener('submit', (event) => {
      event.preventDefault();
      sessionStorage.setItem(TOKEN, byId('token').value.trim());
      byId('token').value = '';
      byId('locked').hidden = true;
      entered();
    }, { once: true });
  });
}

let following;

async function update() {
  const insights = await request('/insights');
  if (insights.status === 401) return unlock();
  if (!insights.ok) throw new Error((await insights.json()).message);
  // Without a quorum the status is 503, with the same body.
  // Behind a gateway that changes the host name, the proxy refuses the routes that take POST. The tables of locks say so.
  const [readiness, activity] = await Promise.all([request('/readyz'), post('activity', {}).catch(() => null)]);
  showNodes(await readiness.json(), activity?.rebuilds ?? [], activity?.pause);
  showPause(activity?.pause);
  const report = await insights.json();
  showLoad(report, activity?.seen.minute);
  showKeys(report);
  showAdvice(report);
  byId('content').hidden = false;
  byId('stale').hidden = true;
  if (activity) {
    showProblems(activity.seen.troubles);
    showCharts(activity.seen.minute.seconds);
  }
  following ??= followLocks();
  return pause(INTERVAL);
}

async function run() {
  let last = 'unknown';
  for (;;) {
    try {
      await update();
      last = time(Date.now());
    } catch (error) {
      verdict('wait', 'The state is unknown');
      byId('stale').textContent = `The proxy does not respond (${error.message}). Last response: ${last}.`;
      byId('stale').hidden = false;
      await pause(INTERVAL);
    }
  }
}

run();
