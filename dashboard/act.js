// Buttons that make changes through the API. They are rendered only for users who have permission to make changes.
import { mayOperate, post } from './api.js';
import { h } from './dom.js';
import { prose } from './prose.js';
import { refresh } from './refresh.js';

const notices = document.getElementById('notices');

/** Shows a notification for a few seconds. Screen readers announce it too. */
export function notify(text, isBad = false) {
  const notice = h('p', { class: isBad ? 'notice bad' : 'notice' }, isBad ? prose(text) : text);
  notices.append(notice);
  setTimeout(() => notice.remove(), isBad ? 12_000 : 5_000);
}

/** Runs `work`, and shows its failure as a notification. */
export async function attempt(work) {
  try {
    await work();
  } catch (problem) {
    notify(`${problem.message} ${problem.action ?? ''}`, true);
  }
}

/**
 * Creates a button that posts `body` to the API's `path`, then shows `done(answer)` and refreshes the page. If `ask` is
 * given, the button first opens a confirmation dialog with the heading `title` and the text `ask`. Returns false if the
 * user lacks permission to make changes.
 *
 * @param {string} words
 * @param {{path: string, body?: object, ask?: string, title?: string, done?: string | ((answer: any) => string),
 *   kind?: string}} options
 */
export function act(words, { path, body, ask, title = `${words}?`, done, kind = '' }) {
  const run = async () => {
    await attempt(async () => {
      const answer = await post(path, body);
      notify(typeof done === 'function' ? done(answer) : (done ?? `${words}: done`));
    });
    await refresh();
  };
  const start = ask ? () => confirm({ title, content: h('p', null, ask), words, run }) : run;
  return button(words, start, kind);
}

/**
 * A button for a change that needs more than one request. Returns false if the user lacks permission to make changes.
 */
export function button(words, onclick, kind = '') {
  return mayOperate() && h('button', { type: 'button', class: kind, onclick }, words);
}

/** Opens a dialog with a form. On submit, calls `run` with the form's data. If `run` fails, the dialog stays open. */
export function confirm({ title, content, words, run, kind = 'primary', dismiss = 'Cancel' }) {
  const error = h('p', { class: 'bad', role: 'alert' });
  let isRunning = false;
  const submit = async (event) => {
    event.preventDefault();
    // A second click must not make a second token, or rotate a URL twice.
    if (isRunning) return;
    isRunning = true;
    try {
      await run(new FormData(event.target));
      dialog.close();
    } catch (problem) {
      error.replaceChildren(...prose(`${problem.message} ${problem.action ?? ''}`));
    }
    isRunning = false;
  };
  const dialog = h(
    'dialog',
    { 'aria-label': title },
    h(
      'form',
      { onsubmit: submit },
      h('h2', null, title),
      content,
      error,
      h(
        'div',
        { class: 'row end' },
        h('button', { type: 'button', onclick: () => dialog.close() }, dismiss),
        h('button', { class: kind }, words),
      ),
    ),
  );
  open(dialog);
}

/** Opens a dialog that only shows something. */
export function inform(title, ...content) {
  const close = h('div', { class: 'row end' }, h('button', { type: 'button', onclick: () => dialog.close() }, 'Close'));
  const dialog = h('dialog', { 'aria-label': title }, h('form', null, h('h2', null, title), content, close));
  open(dialog);
}

function open(dialog) {
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}
