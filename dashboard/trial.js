// The link to a trial, and a trial's results.
import { mayOperate } from './api.js';
import { h } from './dom.js';
import { count, many, moment, size } from './format.js';
import { lines, text } from './json.js';
import { badge } from './parts.js';
import { to } from './route.js';
import { visible } from './sent.js';

/**
 * @typedef {{method: string | null, url: string, key: string | null, subject: string | null, args: string[] | null,
 *   headers: {name: string, value?: string}[], body: import('./sent.js').Body}} Message
 * @typedef {{outcome: string, reasons: string[], log: string[], message: Message | null}} Result
 * @typedef {{delivery: string, event: number | null, source: string, event_type: string | null, received_at: string,
 *   tried: Result, deployed: Result | null}} Tried
 */

/** @type {Record<string, [string, string]>} The state whose colour an outcome has, and its words. */
const OUTCOMES = {
  matched: ['ok', 'would match'],
  sent: ['ok', 'would be sent'],
  held: ['held', 'would be held'],
  parked: ['conflict', 'would stay parked'],
  duplicate: ['skipped', 'would not run again'],
  filtered: ['filtered', 'would be filtered'],
  skipped: ['skipped', 'would be skipped'],
  failed: ['failed', 'would fail'],
  unavailable: ['uncertain', 'can’t be tried'],
};

/** @param {{handler?: string, source?: string, delivery?: string}} on */
export function trialLink(on) {
  return mayOperate() && h('a', { class: 'button', href: to('try', '', on) }, 'Try a condition or script');
}

/** @type {(items: Tried[], isCompared: boolean) => string} */
export function tally(items, isCompared) {
  const each = Object.entries(OUTCOMES).flatMap(([outcome, [, words]]) => {
    const { length } = items.filter(({ tried }) => tried.outcome === outcome);
    return length > 0 ? [`${count(length)} ${words}`] : [];
  });
  const { length } = items.filter(({ deployed }) => deployed);
  const compared = isCompared ? ` ${length > 0 ? many(length, 'differs', 'differ') : 'None differs'} from what is deployed.` : '';
  return `Of ${many(items.length, 'event')}, ${each.join(', ')}.${compared}`;
}

/** @type {(item: Tried, isOpen: boolean) => Element} */
export function triedEvent({ delivery, event, source, event_type: type, received_at: at, tried, deployed }, isOpen) {
  const summary = h(
    'summary',
    null,
    badge(...OUTCOMES[tried.outcome]),
    h('b', null, visible(type ?? 'No type')),
    h('span', { class: 'faint' }, source, event !== null && `, event ${event + 1} of a batch`, ', ', moment(at)),
    deployed && badge('unapplied', 'differs'),
    reasons(tried),
  );
  const sides = deployed
    ? [side('With your change', { ...tried, reasons: [] }, deployed), side('As deployed', deployed, tried)]
    : h('div', null, output(tried, null));
  const link = h('p', null, h('a', { href: to('deliveries', delivery) }, 'Open the delivery'));
  return h('details', { class: 'job', open: isOpen }, summary, h('div', { class: 'abreast' }, sides), link);
}

/** @param {Result} result */
function reasons(result) {
  return result.reasons.map((reason) => h('span', { class: 'reason' }, visible(reason)));
}

/** @type {(title: string, result: Result, other: Result) => Element} */
function side(title, result, other) {
  const heading = h('h3', null, `${title}, it ${OUTCOMES[result.outcome][1]}`);
  return h('div', { class: 'part', role: 'group', 'aria-label': title }, heading, reasons(result), output(result, other.message));
}

/**
 * Marks the lines that the `other` message lacks. The body comes before the headers, which are mostly hookgate's.
 *
 * @type {(result: Result, other: Message | null) => unknown[]}
 */
function output({ message, log }, other) {
  const known = other && new Set(written(other));
  const marked = (/** @type {string} */ line) => [known && !known.has(line) ? h('mark', null, line) : line, '\n'];
  return [
    message && h('pre', { class: 'text', tabindex: 0 }, written(message).map(marked)),
    log.length > 0 && h('pre', { class: 'text', tabindex: 0 }, visible(log.map((line) => `console: ${line}`).join('\n'))),
  ];
}

/** @type {(message: Message) => string[]} */
function written({ method, url, key, subject, args, headers, body }) {
  const json = body.encoding === 'utf-8' && lines(body.preview);
  const named = Object.entries({ key, subject, args: args && JSON.stringify(args) }).filter(([, value]) => value !== null);
  const all = [
    `${method ?? 'to'} ${url}`,
    ...named.map(([name, value]) => `${name}: ${value}`),
    `\n# Body: ${size(body.size)}${body.encoding === 'base64' ? ', in base64' : ''}${body.truncated ? ', the first 64 kB' : ''}`,
    json ? text(json) : body.preview,
    '\n# Headers',
    ...headers.map(({ name, value }) => `${name}: ${value}`),
  ];
  return visible(all.join('\n')).split('\n');
}
