// A handler's waiting and dead jobs.
import { h } from './dom.js';
import { count, moment } from './format.js';
import { to } from './route.js';

/** The number of a handler's unfinished jobs. */
export function waiting({ jobs = {} } = {}) {
  return Object.values(jobs).reduce((sum, jobs) => sum + jobs, 0);
}

/** Renders a handler's number of dead jobs. Cancelled jobs are shown separately, because they are not failures. */
export function dead({ handler, dead = 0, cancelled = 0 } = {}) {
  const gaveUp = dead - cancelled;
  const link = (words, kind) => h('a', { class: kind, href: to('deliveries', '', { handler, state: 'dead' }) }, words);
  return [gaveUp > 0 ? link(count(gaveUp), 'bad') : '0', cancelled > 0 && [' ', link(`+${count(cancelled)} cancelled`, 'faint')]];
}

/** When the oldest of the waiting events was received. */
export function oldest(row) {
  return moment(row?.oldest_received_at);
}
