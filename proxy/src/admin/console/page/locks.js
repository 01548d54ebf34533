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

/** Ends the pause before the next update. */
let wake = () => {};

const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

function action(lock, { acquisition, note, revoked }, canRevoke) {
  const { identity, key } = lock;
  if (revoked) return element('span', {}, element('span', { class: 'warn' }, 'revoked'), ' ', force(lock, canRevoke));
  if (!canRevoke || !acquisition) return '';
  const subject = JSON.stringify({ identity, key, acquisition, note });
  return element('button', { type: 'button', 'data-subject': subject }, 'Revoke');
}

/** The button that frees a name. Holders are revoked first, since that has no overlap. */
function force({ identity, key, latest, holders, holderCount, kind }, canRevoke) {
  if (!canRevoke) return '';
  const notes = holders.map((holder) => holder.note ?? 'without a note').join(', ');
  const held = kind === 'placeholder' || kind === 'leftover' ? 'none' : `${notes}${holderCount > holders.length ? ', …' : ''}`;
  return element('button', { type: 'button', 'data-force': JSON.stringify({ identity, key, latest, held }) }, 'Release by force');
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
 */
function rows(lock, waiters, canRevoke) {
  const leftovers = lock.leftovers ?? [];
  const holders = lock.kind === 'placeholder' && leftovers.length > 0 ? [] : lock.holders;
  const unlisted = lock.holderCount - lock.holders.length;
  return [
    ...holders.map((holder, index) => [
      index ? '' : kindOf(lock), holder.note ?? '–', duration(holder.heldFor), duration(holder.remaining), action(lock, holder, canRevoke),
    ]),
    ...unlisted ? [['', element('small', {}, `and ${counted(unlisted, 'more holder')}`), '', '', '']] : [],
    ...leftovers.map(({ kind, nodes, note, remaining }) => [
      `${kind} on ${counted(nodes, 'node')}`, note ?? '–', '–', duration(remaining), holders.length > 0 ? '' : force(lock, canRevoke),
    ]),
  ].map(([kind, ...ofHolder], index) => (index
    ? ['', '', kind, ...waiters.map(() => ''), ...ofHolder]
    : [lock.key, lock.identity, kind, ...waiters, ...ofHolder]));
}

/** A proxy measures only the waits of its own requests. */
const waitersOf = ({ waiters, waitedMs }) => [number(waiters), waitedMs === null ? 'unknown' : duration(waitedMs)];

async function update() {
  const search = byId('search').value;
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
}

/** Asks before it revokes. The dialog keeps its acquisition, also if the tables change behind it. */
function confirm({ note, ...subject }) {
  say('revoke-key', subject.key);
  say('revoke-holder', `${note ?? 'without a note'} (${subject.identity}, acquisition ${subject.acquisition})`);
  say('revoke-error', '');
  byId('revoke-yes').onclick = async () => {
    try {
      const { holders: [{ remaining }] } = await post('revoke', subject, TIMEOUT);
      say('revoked', `${subject.key} is revoked. Its holder has it for ${duration(remaining)} at most.`);
      byId('revoked').hidden = false;
      byId('revoke').close();
    } catch (error) {
      say('revoke-error', `This failed: ${error.message}.`);
    }
    wake();
  };
  byId('revoke').showModal();
}

/** Asks before it releases by force. The proxy refuses if an owner has acquired the lock since the table was read. */
function confirmForce({ held, ...subject }) {
  say('force-key', `${subject.key} (${subject.identity})`);
  say('force-holder', held);
  say('force-error', '');
  byId('force-yes').onclick = async () => {
    try {
      await post('force-release', { ...subject, confirm: subject.key }, TIMEOUT);
      say('revoked', `${subject.key} is released.`);
      byId('revoked').hidden = false;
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
    const took = byId('locks-stale').hidden ? performance.now() - started : 0;
    await Promise.race([woken, pause(Math.max(SHORTEST_PAUSE, PAUSE_FACTOR * took))]);
  }
}
