// The dialogs that ask before a lock is revoked or released by force. Each keeps its subject, also if the tables change
// behind it.
//
// The proxy completes a request that it has got. So a dialog sends one at a time, and stays until the response.

import { byId, post, say, time } from './dom.js';

const TIMEOUT = 60_000;
/** A notice of something that is over is shown for this long. */
const NOTICE_SHOWN = 30_000;

/**
 * Opens a dialog, whose button calls `send`. That returns the notice of its success. `report` is called after each
 * request, with that notice if there is one.
 */
function ask(id, send, report) {
  const [dialog, yes, no] = [id, `${id}-yes`, `${id}-no`].map(byId);
  const setSending = (isSending) => {
    yes.disabled = isSending;
    no.disabled = isSending;
    dialog.setAttribute('closedby', isSending ? 'none' : 'closerequest');
    say(`${id}-sent`, isSending ? "The request is sent, and can't be cancelled any more." : '');
  };
  // Browsers that lack `closedby` let Escape close any dialog.
  dialog.onclose = () => { if (yes.disabled) dialog.showModal(); };
  no.onclick = () => dialog.close();
  yes.onclick = async ({ detail: clicks }) => {
    // The first of these clicks may have opened the dialog, or have sent a request that has failed since.
    if (clicks > 1) return;
    say(`${id}-error`, '');
    setSending(true);
    const notice = await send().catch(({ message, cause }) => {
      const isUnknown = !cause || cause.code === 'unavailable';
      say(`${id}-error`, isUnknown ? `This may or may not have worked: ${message}. Look at the lock again.` : `This failed: ${message}.`);
    });
    setSending(false);
    if (notice) dialog.close();
    else no.focus();
    report(notice);
  };
  say(`${id}-error`, '');
  dialog.showModal();
}

export function confirmRevoke({ note, kind, ...subject }, report) {
  const [holder, isFinished] = [note ?? 'without a note', kind === 'finished'];
  say('revoke-h', isFinished ? 'Let this job run again?' : 'Revoke this holder?');
  say('revoke-key', subject.key);
  say('revoke-holder', `${holder} (${subject.identity}, acquisition ${subject.acquisition})`);
  byId('revoke-running').hidden = isFinished;
  byId('revoke-finished').hidden = !isFinished;
  ask('revoke', async () => {
    const { holders: [{ remaining }] } = await post('revoke', subject, TIMEOUT);
    const revoked = `The holder ${holder} of ${subject.key} is revoked.`;
    if (remaining === 0) return { text: `${revoked} Its lock has ended.`, until: Date.now() + NOTICE_SHOWN };
    const until = Date.now() + remaining;
    return { text: `${revoked} Its lease ends by ${time(until)}.`, until, revoked: subject };
  }, report);
}

/** The proxy refuses if an owner has acquired the lock since the table was read. */
export function confirmForce({ held, label, ...subject }, report) {
  say('force-h', `${label}?`);
  say('force-yes', label);
  say('force-key', `${subject.key} (${subject.identity})`);
  say('force-holder', held);
  ask('force', async () => {
    await post('force-release', { ...subject, confirm: subject.key }, TIMEOUT);
    return { text: `${subject.key} was released by force at ${time(Date.now())}.`, until: Date.now() + NOTICE_SHOWN };
  }, report);
}
