// The held locks of the whole cluster, their search, and their buttons.
//
// Each update reads all locks from the nodes. So the pause grows with the time of that, and a hidden page reads none.

import { confirmForce, confirmRevoke } from './dialogs.js';
import { byId, counted, duration, element, foldedTable, number, pause, post, say, time } from './dom.js';

const SHORTEST_PAUSE = 3_000;
/** The pause is this many times as long as an update. */
const PAUSE_FACTOR = 10;
const TIMEOUT = 60_000;
/** A search begins this long after the last key. */
const TYPING = 300;
/** The proxy sends this many holders of a lock that is not opened. */
const FIRST_HOLDERS = 20;

/** Ends the pause before the next update. */
let wake = () => {};
/** The notice of the operator's last action stays `until` then, and only while the tables have the `revoked` holder. */
let notice = { until: 0 };
/** The identity and the key of the lock that shows all of its holders. */
let opened = null;

/** `release` is shown in place of the button once the holder is revoked. */
function action({ identity, key, kind }, { acquisition, note, revoked }, canRevoke, release) {
  if (revoked) return element('span', {}, element('span', { class: 'warn' }, 'revoked'), ' ', release);
  if (!canRevoke || !acquisition) return '';
  const subject = JSON.stringify({ identity, key, kind, acquisition, note });
  return element('button', { type: 'button', 'data-subject': subject }, 'Revoke');
}

/** The button that frees a name, and so ends all of its holders and leftovers. */
function force({ identity, key, latest, holders, holderCount, kind }, label) {
  const notes = holders.slice(0, FIRST_HOLDERS).map((holder) => holder.note ?? 'without a note').join(', ');
  const unlisted = holderCount > FIRST_HOLDERS ? ` and ${number(holderCount - FIRST_HOLDERS)} more` : '';
  const held = kind === 'placeholder' || kind === 'leftover' ? 'none' : `${notes}${unlisted}`;
  return element('button', { type: 'button', 'data-force': JSON.stringify({ identity, key, latest, held, label }) }, label);
}

/** The run of a job, such as `job, failed, exit code 3`. */
function outcomeOf({ outcome, exitCode, reason }) {
  return ['job', outcome, exitCode !== undefined && `exit code ${exitCode}`, reason?.replaceAll('_', ' ')].filter(Boolean).join(', ');
}

/** How a lock is held, such as `semaphore, 3 of 5 permits taken, 2 holders`. */
function kindOf({ kind, limit, permitsTaken, holderCount, holders, lastRun }) {
  if (lastRun && holders.some(({ note }) => (note ?? undefined) === lastRun.note)) return outcomeOf(lastRun);
  const isSemaphore = kind === 'permits';
  return [
    isSemaphore ? 'semaphore' : kind,
    limit && `${number(permitsTaken)} of ${counted(limit, 'permit')} taken`,
    (isSemaphore || holderCount > 1) && counted(holderCount, 'holder'),
  ].filter(Boolean).join(', ');
}

/** The row that opens or closes a lock with many holders or leftovers, if it has so many. */
function foldRow({ identity, key, holders, holderCount, leftovers = [], leftoverCount }) {
  if (Math.max(holderCount, leftoverCount) <= FIRST_HOLDERS) return [];
  const unlisted = Object.entries({ 'more holder': holderCount - holders.length, 'more leftover': leftoverCount - leftovers.length })
    .filter(([, count]) => count > 0).map(([noun, count]) => `and ${counted(count, noun)}`).join(' ');
  const button = element('button', { type: 'button', 'data-open': JSON.stringify(unlisted ? { identity, key } : null) },
    unlisted ? 'Show all' : `Show only ${FIRST_HOLDERS}`);
  return [['', element('span', {}, element('small', {}, unlisted), ' ', button), '', '', '']];
}

/**
 * One row for each holder of a lock, and one for each leftover. The holder of a placeholder only stands for that.
 * Only the first row has the facts of the whole lock, among which are the cells about its `waiters`.
 *
 * A release by force ends all of them, so it has a row of its own if there are several. Holders are revoked first, since
 * that has no overlap.
 */
function rows(lock, waiters, canRevoke) {
  const leftovers = lock.leftovers ?? [];
  const holders = lock.kind === 'placeholder' && leftovers.length > 0 ? [] : lock.holders;
  const isAlone = holders.length + leftovers.length === 1;
  const canForce = canRevoke && (holders.length === 0 || holders.some((holder) => holder.revoked));
  const release = canForce && isAlone ? force(lock, 'Release by force') : '';
  const all = [holders.length && counted(lock.holderCount, 'holder'), leftovers.length && counted(lock.leftoverCount, 'leftover')];
  return [
    ...holders.map((holder, index) => [
      index ? '' : kindOf(lock), holder.note ?? '–', duration(holder.heldFor), duration(holder.remaining), action(lock, holder, canRevoke, release),
    ]),
    ...leftovers.map(({ kind, nodes, note, remaining }) => [
      `${kind} on ${counted(nodes, 'node')}`, note ?? '–', '–', duration(remaining), release,
    ]),
    ...foldRow(lock),
    ...canForce && !isAlone
      ? [['', element('strong', {}, `The whole lock: ${all.filter(Boolean).join(' and ')}`), '', '', force(lock, 'Release all by force')]] : [],
  ].map(([kind, ...ofHolder], index) => (index
    ? ['', '', kind, ...waiters.map(() => ''), ...ofHolder]
    : [lock.key, lock.identity, kind, ...waiters, ...ofHolder]));
}

/** A proxy measures only the waits of its own requests. */
const waitersOf = ({ waiters, waitedMs }) => [number(waiters), waitedMs === null ? 'unknown' : duration(waitedMs)];

/** Follows a request of a dialog, which has a notice if it has succeeded. */
function afterAction(success) {
  if (success) {
    notice = success;
    say('revoked', notice.text);
    byId('revoked').hidden = false;
  }
  wake();
}

const has = (locks, { identity, key, acquisition }) => locks.some((lock) => lock.identity === identity && lock.key === key
  && lock.holders.some((holder) => holder.acquisition === acquisition));

async function update() {
  const search = byId('search').value.trim();
  const { total, matching, held, withWaiters, awaited, canRevoke, partial } = await post('locks', { search, opened, partial: true, split: true }, TIMEOUT);
  const both = { noun: 'locks', empty: partial ? 'None is known' : 'None' };
  foldedTable('awaited', awaited, (lock) => rows(lock, waitersOf(lock), canRevoke), { ...both, all: withWaiters });
  foldedTable('held', held, (lock) => rows(lock, [], canRevoke), { ...both, all: matching });
  const found = search ? `${number(withWaiters + matching)} found among ` : '';
  say('locks-count', `${found}${number(total)}, at ${time(Date.now())}`);
  say('awaited-count', `${number(withWaiters)}, most waiters first`);
  say('held-count', `${number(matching)}, held longest first`);
  byId('own-waits').hidden = withWaiters === 0;
  byId('no-revoke').hidden = canRevoke || partial;
  byId('partial').hidden = !partial;
  if (notice.revoked && !has([...awaited, ...held], notice.revoked)) notice.until = 0;
}

export async function followLocks() {
  let typing;
  byId('search').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(() => wake(), TYPING);
  });
  document.addEventListener('visibilitychange', () => wake());
  byId('content').addEventListener('click', ({ target: { dataset } }) => {
    if (dataset.subject) confirmRevoke(JSON.parse(dataset.subject), afterAction);
    if (dataset.force) confirmForce(JSON.parse(dataset.force), afterAction);
    if (dataset.open) {
      opened = JSON.parse(dataset.open);
      wake();
    }
  });
  for (;;) {
    const woken = new Promise((done) => { wake = done; });
    const started = performance.now();
    try {
      if (!document.hidden && !byId('content').hidden) await update();
      byId('locks-stale').hidden = true;
    } catch (error) {
      say('locks-stale', `The locks can't be read, so these tables are outdated: ${error.message}.`);
      byId('locks-stale').hidden = false;
    }
    if (Date.now() > notice.until) byId('revoked').hidden = true;
    const took = byId('locks-stale').hidden ? performance.now() - started : 0;
    await Promise.race([woken, pause(Math.max(SHORTEST_PAUSE, PAUSE_FACTOR * took))]);
  }
}
