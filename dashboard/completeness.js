// Says up to when a source has all of its provider's events.
import { h } from './dom.js';
import { count, exact, many, when } from './format.js';

/**
 * @typedef {{id: number, since: string, until: string, reason: string, events: number | null, in_doubt: boolean}} Gap
 * @typedef {{kind: string, text: string, advice: string}} EndpointProblem
 * @typedef {{complete_up_to: string | null, edited: boolean,
 *   recovered: number, missing: number, missing_because: string | null,
 *   compared_at: string | null, next_at: string | null, quiet_until: string | null, failure: string | null,
 *   endpoints: string[], problems: EndpointProblem[], gaps: Gap[]}} Completeness
 */

/**
 * One phrase, such as `complete up to 12:04, 3 events recovered`. It also names whatever is lacking.
 *
 * @param {Completeness} state
 * @returns {Element}
 */
export function completeness({ complete_up_to: time, edited, recovered, missing, failure, problems, gaps }) {
  const lost = gaps.filter((gap) => !gap.in_doubt).length;
  const doubted = gaps.reduce((sum, gap) => sum + (gap.in_doubt ? (gap.events ?? 0) : 0), 0);
  const faults = [
    doubted > 0 && `${count(doubted)} in doubt`,
    missing > 0 && `${count(missing)} missing`,
    problems.some(({ kind }) => kind !== 'remark') && 'the endpoint has a problem',
    failure && 'reconciliation fails',
  ];
  return h(
    'span',
    null,
    time ? ['complete up to ', minute(time), edited ? ' (webhook was edited)' : ''] : 'not compared yet',
    lost > 0 && h('span', { class: 'bad' }, time ? ' except for ' : ', ', many(lost, 'gap')),
    `, ${many(recovered, 'event')} recovered`,
    faults.map((fault) => fault && [', ', h('span', { class: 'bad' }, fault)]),
  );
}

/**
 * A time to the minute, with the exact one as a tooltip.
 *
 * @param {string} time
 * @returns {Element}
 */
export function minute(time) {
  return h('time', { datetime: time, title: exact(time) }, when(time));
}
