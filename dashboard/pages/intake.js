// The intake log: what waits for the database, and what the bucket log has set aside.
import { act } from '../act.js';
import { get, session } from '../api.js';
import { h } from '../dom.js';
import { moment } from '../format.js';
import { backlog, intakeLog } from '../intake.js';
import { address, empty, page, table } from '../parts.js';
import { prose } from '../prose.js';

/**
 * @typedef {{object: string, reason: string, advice: string, set_aside_at: string, requests: {source: string}[]}} SetAside
 * @typedef {{log: import('../intake.js').Log | undefined, items: SetAside[], next?: string | null}} Loaded
 */

/**
 * @param {unknown} _
 * @param {AbortSignal} signal
 * @returns {Promise<Loaded>}
 */
export async function load(_, signal) {
  const log = await intakeLog(signal);
  const canList = log?.bucket && !log.bucket.fault && log.set_aside > 0;
  return { log, ...(canList ? await get('intake/set-aside', {}, signal) : { items: [] }) };
}

/**
 * @param {Loaded} loaded
 * @returns {Element}
 */
export function view({ log, items, next }) {
  if (!log) {
    const help = h('p', null, 'It can’t buffer webhooks during a database outage. Check intake.log and intake.folder.');
    return page('Intake log', undefined, empty('This gateway has no intake log', help));
  }
  return page(
    'Intake log',
    undefined,
    h('p', { class: 'faint' }, 'Webhooks are buffered here during a database outage, even if they get 503, and are stored afterwards.'),
    backlog(log),
    items.length > 0 &&
      h(
        'section',
        null,
        h('h2', null, 'Set aside'),
        table('Set aside', ['Object', 'Source', 'Since', 'Reason', 'Actions'], items.map(row)),
        next && h('p', { class: 'faint' }, 'More objects are set aside. They appear once these are gone.'),
      ),
  );
}

/**
 * @param {SetAside} item
 * @returns {unknown[]}
 */
function row({ object, reason, advice, set_aside_at: since, requests }) {
  const body = { objects: [object] };
  /** @type {(words: string) => (answer: {left: {why: string}[]}) => string} */
  const said = (words) => (answer) => (answer.left[0] ? `It stays: ${answer.left[0].why}` : words);
  return [
    address(object),
    [...new Set(requests.map(({ source }) => source))].join(', ') || '–',
    moment(since),
    h('span', null, prose(advice)),
    h(
      'div',
      { class: 'row' },
      !['damaged', 'foreign'].includes(reason) &&
        act('Retry', { path: 'intake/set-aside/retry', body, done: said('It is back in the log') }),
      session.role === 'admin' &&
        act('Discard…', {
          path: 'intake/set-aside/discard',
          body,
          title: 'Discard this object?',
          ask: 'It is permanently deleted. Any requests in it were acknowledged, and are then lost.',
          done: said('It is deleted'),
        }),
    ),
  ];
}
