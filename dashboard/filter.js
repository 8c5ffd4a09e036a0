// Describes in words a filter that selects deliveries to replay, or refused requests to accept.
import { count, when } from './format.js';

/** Returns a description such as `dead github deliveries, received after 21 Dec 00:03`. */
export function inWords(filter, things = 'deliveries') {
  const { source, tenant, handler, state, event, after, before, ids, ordering_key: key, reason } = filter ?? {};
  const time = (text) => (Number.isNaN(Date.parse(text)) ? text : when(text));
  return [
    [state, source, ids ? `${things} (${count(ids.length)} chosen)` : things].filter(Boolean).join(' '),
    event && `event ${event}`,
    tenant && `of tenant ${tenant}`,
    handler && `for ${handler}`,
    key && `of ${key}`,
    reason && `refused because of ${reason.replaceAll('_', ' ')}`,
    after && `received after ${time(after)}`,
    before && `received before ${time(before)}`,
  ]
    .filter(Boolean)
    .join(', ');
}
