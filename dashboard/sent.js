// What a delivery's forwards sent, and what its commands and scripts printed.
import { get } from './api.js';
import { h } from './dom.js';
import { size } from './format.js';
import { coloured, lines } from './json.js';
import { copier, fact, facts } from './parts.js';

/**
 * @typedef {{handler: string, event: number, run: number}} Job
 * @typedef {Job & {attempt: number, output?: string | null}} Attempt
 * @typedef {{id: string, events: number, erased_at: string | null, attempts: Attempt[]}} Delivery
 * @typedef {{size: number, preview: string, encoding: string, truncated: boolean}} Body
 * @typedef {{method: string | null, path: string | null, query: string | null, key: string | null, subject: string | null,
 *   args: string[] | null, headers: {name: string, value?: string, value_base64?: string}[], removed_headers: string[],
 *   forward_headers?: string[], body: Body | null}} Message
 * @typedef {Job & {attempts: number[], state: string, note: string, message: Message | null}} Sent
 * @typedef {{items: Sent[], more: boolean, problem?: string}} SentList
 */

/** @type {{key: string, list: SentList} | undefined} */
let known;

/**
 * Reads what was sent. The gateway runs scripts to tell, so it is asked again only when there is something new.
 *
 * @param {Delivery} delivery
 * @param {AbortSignal} signal
 * @returns {Promise<SentList>}
 */
export async function loadSent({ id, attempts, erased_at: erasedAt }, signal) {
  const key = `${id} ${attempts.length} ${attempts[0]?.attempt} ${erasedAt}`;
  if (known?.key === key) return known.list;
  try {
    known = { key, list: await get(`deliveries/${id}/sent`, {}, signal) };
    return known.list;
  } catch (error) {
    // The rest of the page is of use without it.
    return { items: [], more: false, problem: error instanceof Error ? error.message : String(error) };
  }
}

/**
 * @param {Delivery} delivery
 * @param {SentList} list
 * @returns {Element | undefined}
 */
export function sent(delivery, { items, more, problem }) {
  if (items.length === 0 && !problem) return undefined;
  return h(
    'section',
    { 'aria-label': 'Sent' },
    h('h2', null, 'Sent'),
    problem && h('p', { class: 'error' }, `What was sent can’t be shown now. ${problem}`),
    items.map((one, n) => {
      const { attempts, note, message } = one;
      const name = named(delivery, one, attempts);
      if (!message) return h('p', null, name, ' ', h('span', { class: 'faint error' }, note));
      const isNewest = items.findIndex(({ handler }) => handler === one.handler) === n;
      const title = [...name, one.state === 'nothing' && ': not sent'];
      return folded(one, attempts, isNewest, title, h('p', { class: one.state === 'transformed' && 'faint' }, note), parts(message));
    }),
    more && h('p', { class: 'faint' }, 'Only the newest are shown. The API has the others.'),
  );
}

/**
 * Consecutive attempts of a job that printed the same are shown once.
 *
 * @param {Delivery} delivery
 * @returns {Element | undefined}
 */
export function printed(delivery) {
  /** @type {{job: Job, attempts: number[], output: string, isNewest: boolean}[]} */
  const all = [];
  for (const { handler, event, run, attempt, output } of delivery.attempts) {
    if (!output) continue;
    const later = all.filter(({ job }) => job.handler === handler && job.event === event && job.run === run).at(-1);
    const isNewest = !all.some(({ job }) => job.handler === handler);
    if (later?.output === output) later.attempts.unshift(attempt);
    else all.push({ job: { handler, event, run }, attempts: [attempt], output, isNewest });
  }
  if (all.length === 0) return undefined;
  return h(
    'section',
    { 'aria-label': 'Output' },
    h('h2', null, 'Output'),
    all.map(({ job, attempts, output, isNewest }) =>
      folded(job, attempts, isNewest, named(delivery, job, attempts), h('pre', { class: 'text', tabindex: 0 }, visible(output))),
    ),
  );
}

/** @type {(job: Job, attempts: number[], isOpen: boolean, name: unknown, ...content: unknown[]) => Element} */
function folded({ handler, event, run }, attempts, isOpen, name, ...content) {
  const key = `${handler} ${event} ${run} ${attempts[0]}`;
  return h('details', { class: 'job', 'data-key': key, open: isOpen }, h('summary', null, name), content);
}

/** @type {(delivery: Delivery, job: Job, attempts: number[]) => unknown[]} */
function named({ events }, { handler, event, run }, attempts) {
  const [first, last] = [Math.min(...attempts), Math.max(...attempts)];
  const numbers = last - first + 1 === attempts.length ? `${first}–${last}` : attempts.join(', ');
  const which = attempts.length === 1 ? `attempt ${first}` : `attempts ${numbers}`;
  return [h('b', null, handler), events > 1 && ` event ${event + 1},`, run > 0 && ` replay ${run},`, ` ${which}`];
}

/** @type {(message: Message) => unknown[]} */
function parts({ method, path, query, key, subject, args, headers, removed_headers: removed, forward_headers: added, body }) {
  /** @type {(term: string, texts: (string | null)[]) => unknown} */
  const listed = (term, texts) => {
    const given = texts.filter((text) => text !== null);
    return given.length > 0 && fact(term, given.map((text) => h('div', { class: 'mono error' }, visible(text) || '(empty)')));
  };
  const json = body?.encoding === 'utf-8' ? lines(body.preview) : undefined;
  return [
    facts(
      listed('Method', [method]),
      listed('Path', [path]),
      listed('Query', [query]),
      listed('Key', [key]),
      listed('Subject', [subject]),
      listed('Arguments', args ?? []),
      listed('Headers set', headers.map(({ name, value, value_base64: bytes }) => `${name}: ${value ?? `base64: ${bytes}`}`)),
      listed('Headers removed', removed),
      listed('Headers of the forward', added ?? []),
      fact('Content', body ? `${size(body.size)}${body.encoding === 'base64' ? ', in base64' : ''}` : 'not changed by the script'),
    ),
    body?.preview && h('pre', { class: 'text', tabindex: 0 }, json ? coloured(json) : visible(body.preview)),
    body?.truncated && h('p', { class: 'faint' }, 'These are the first 64 kB.'),
    body?.encoding === 'utf-8' && !body.truncated && copier(body.preview, 'Copy the content'),
  ];
}

/**
 * Shows control characters, such as a terminal's escapes, as their symbols. Those that reverse the text become U+FFFD.
 *
 * @type {(text: string) => string}
 */
export function visible(text) {
  return text.replace(/(?![\n\t]|\r\n)[\p{Cc}\p{Bidi_Control}]/gu, (sign) =>
    sign < ' ' ? String.fromCharCode(0x2400 + sign.charCodeAt(0)) : '\ufffd',
  );
}
