// The held locks of the whole cluster, their search, and the dialogs that revoke one or release it by force.
//
// Each update reads all locks from the nodes. So the pause grows with the time of that, and a hidden page reads none.

import { byId, duration, element, foldedTable, number, pause, post, say, time } from './dom.js';

const SHORTEST_PAUSE = 3_000;
/** The pause is this many times as long as an update. */
const PAUSE_FACTOR = 10;
const TIMEOUT = 60_000;
/** A search begins this long after the last key. */
const TYPING = 300;
/** The notice of a release by force is shown for this long. */
const RELEASE_SHOWN = 30_000;

/** Ends the pause before the next update. */
let wake = () => {};
/** The notice of the operator's last action stays `until` then, and only while the tables have the `revoked` holder. */
let notice = { until: 0 };

const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/** `release` is shown in place of the button once the holder is revoked. */
function action({ identity, key }, { acquisition, note, revoked }, canRevoke, release) {
  if (revoked) return element('span', {}, element('span', { class: 'warn' }, 'revoked'), ' ', release);
  if (!canRevoke || !acquisition) return '';
  const subject = JSON.stringify({ identity, key, acquisition, note });
  return element('button', { type: 'button', 'data-subject': subject }, 'Revoke');
}

/** The button that frees a name, and so ends all of its holders and leftovers. */
function force({ identity, key, latest, holders, holderCount, kind }, label) {
  const notes = holders.map((holder) => holder.note ?? 'without a note').join(', ');
  const unlisted = holderCount > holders.length ? ` and ${number(holderCount - holders.length)} more` : '';
  const held = kind === 'placeholder' || kind === 'leftover' ? 'none' : `${notes}${unlisted}`;
  return element('button', { type: 'button', 'data-force': JSON.stringify({ identity, key, latest, held, label }) }, label);
}

/** How a lock is held, such as `semaphore, limit 3, 2 holders`. */
function kindOf({ kind, limit, holderCount }) {
  const isSemaphore = kind === 'permits';
  return [
    isSemaphore ? 'semaphore' : kind,
    limit && `limit ${number(limit)}`,
    (isSemaphore || holderCount > 1) && counted(holderCount, 'holder'),
  ].filter(Boolean).join(', ');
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
  const unlisted = lock.holderCount - lock.holders.length;
  const isAlone = holders.length + leftovers.length === 1;
  const canForce = canRevoke && (holders.length === 0 || holders.some((holder) => holder.revoked));
  const release = canForce && isAlone ? force(lock, 'Release by force') : '';
  const all = [holders.length && counted(lock.holderCount, 'holder'), leftovers.length && counted(leftovers.length, 'leftover')];
  return [
    ...holders.map((holder, index) => [
      index ? '' : kindOf(lock), holder.note ?? '–', duration(holder.heldFor), duration(holder.remaining), action(lock, holder, canRevoke, release),
    ]),
    ...unlisted ? [['', element('small', {}, `and ${counted(unlisted, 'more holder')}`), '', '', '']] : [],
    ...leftovers.map(({ kind, nodes, note, remaining }) => [
      `${kind} on ${counted(nodes, 'node')}`, note ?? '–', '–', duration(remaining), release,
    ]),
    ...canForce && !isAlone
      ? [['', element('strong', {}, `The whole lock: ${all.filter(Boolean).join(' and ')}`), '', '', force(lock, 'Release all by force')]] : [],
  ].map(([kind, ...ofHolder], index) => (index
    ? ['', '', kind, ...waiters.map(() => ''), ...ofHolder]
    : [lock.key, lock.identity, kind, ...waiters, ...ofHolder]));
}

/** A proxy measures only the waits of its own requests. */
const waitersOf = ({ waiters, waitedMs }) => [number(waiters), waitedMs === null ? 'unknown' : duration(waitedMs)];

function showNotice(text, until, revoked) {
  notice = { until, revoked };
  say('revoked', text);
  byId('revoked').hidden = false;
}

const has = (locks, { identity, key, acquisition }) => locks.some((lock) => lock.identity === identity && lock.key === key
  && lock.holders.some((holder) => holder.acquisition === acquisition));

async function update() {
  const search = byId('search').value.trim();
  const { total, matching, held, withWaiters, awaited, canRevoke, partial } = await post('locks', { search, partial: true, split: true }, TIMEOUT);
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

/** Asks before it revokes. The dialog keeps its acquisition, also if the tables change behind it. */
function confirm({ note, ...subject }) {
  say('revoke-key', subject.key);
  say('revoke-holder', `${note ?? 'without a note'} (${subject.identity}, acquisition ${subject.acquisition})`);
  say('revoke-error', '');
  byId('revoke-yes').onclick = async () => {
    try {
      const { holders: [{ remaining }] } = await post('revoke', subject, TIMEOUT);
      const until = Date.now() + remaining;
      showNotice(`The holder ${note ?? 'without a note'} of ${subject.key} is revoked. Its lease ends by ${time(until)}.`, until, subject);
      byId('revoke').close();
    } catch (error) {
      say('revoke-error', `This failed: ${error.message}.`);
    }
    wake();
  };
  byId('revoke').showModal();
}

/** Asks before it releases by force. The proxy refuses if an owner has acquired the lock since the table was read. */
function confirmForce({ held, label, ...subject }) {
  say('force-h', `${label}?`);
  say('force-yes', label);
  say('force-key', `${subject.key} (${subject.identity})`);
  say('force-holder', held);
  say('force-error', '');
  byId('force-yes').onclick = async () => {
    try {
      await post('force-release', { ...subject, confirm: subject.key }, TIMEOUT);
      showNotice(`${subject.key} was released by force at ${time(Date.now())}.`, Date.now() + RELEASE_SHOWN);
      byId('force').close();
    } catch (error) {
      say('force-error', `This failed: ${error.message}.`);
    }
    wake();
  };
  byId('force').showModal();
}

export async function followLocks() {
  let typing;
  byId('search').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(() => wake(), TYPING);
  });
  document.addEventListener('visibilitychange', () => wake());
  byId('content').addEventListener('click', ({ target }) => {
    if (target.dataset.subject) confirm(JSON.parse(target.dataset.subject));
    if (target.dataset.force) confirmForce(JSON.parse(target.dataset.force));
  });
  byId('force-no').addEventListener('click', () => byId('force').close());
  byId('revoke-no').addEventListener('click', () => byId('revoke').close());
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
