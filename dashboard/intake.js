// Shows what waits in the intake log. The API tells this also while the database is unavailable.
import { Problem, get } from './api.js';
import { h } from './dom.js';
import { count, moment, size } from './format.js';
import { badge, fact, facts } from './parts.js';

/**
 * @typedef {{url: string, listed_at: string | null, fault: string | null, order_unchecked: number,
 *   last_unchecked_at: string | null}} Bucket
 * @typedef {{database_away: boolean, deliveries: number, bytes: number, limit: number, oldest: string | null,
 *   set_aside: number, bucket: Bucket | null}} Log
 */

/**
 * Reads the state of the intake log. Returns undefined if the gateway has none.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<Log | undefined>}
 */
export async function intakeLog(signal) {
  try {
    return await get('intake', {}, signal);
  } catch (error) {
    if (error instanceof Problem && error.status === 404) return undefined;
    throw error;
  }
}

/**
 * @param {Log} log
 * @returns {Element}
 */
export function backlog({ database_away: isAway, deliveries, bytes, limit, oldest, set_aside: setAside, bucket }) {
  const isKnown = bucket?.listed_at !== null;
  return h(
    'section',
    { 'aria-label': 'Backlog' },
    facts(
      fact('Log', bucket?.url ?? 'On this gateway’s disk'),
      fact('Database', isAway ? badge('dead', 'away') : badge('ok', 'answers')),
      fact('Bucket', bucket && (bucket.fault ? [badge('dead', 'away'), ` ${bucket.fault}`] : badge('ok', 'answers'))),
      fact('Last listed', bucket?.fault && bucket.listed_at && moment(bucket.listed_at)),
      fact('Waiting deliveries', isKnown ? count(deliveries) : 'Not known'),
      fact('Oldest', oldest && moment(oldest)),
      fact('Size', isKnown && `${size(bytes)} of ${size(limit)}`),
      fact('Webhooks that get 503', isKnown && bytes >= limit / 2 && 'No longer buffered, because the log is half full'),
      fact('Requests set aside', setAside > 0 && count(setAside)),
      fact(
        'Requests recorded without a check of order',
        bucket?.last_unchecked_at && [`${count(bucket.order_unchecked)}, last `, moment(bucket.last_unchecked_at)],
      ),
    ),
  );
}
