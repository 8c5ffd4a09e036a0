// Says which events a handler takes, and where they go.
import { h } from './dom.js';
import { address } from './parts.js';

/** @type {Record<string, string>} */
const WITHOUT_URL = { rust: 'a Rust function', pull: 'pull workers', forward: 'a forward of another process' };

/** @type {Record<string, string>} */
const ORDERS = { none: 'any order', object: 'in order by record', lane: 'in order', latest: 'newest only' };

/** @param {{events: string[], from: string, order: string}} handler */
export function takes({ events, from, order }) {
  const which = events.includes('*') ? 'all events' : events.join(', ');
  return [which, h('div', { class: 'faint' }, `from ${from === '*' ? 'all sources' : from}, ${ORDERS[order]}`)];
}

/**
 * @param {{kind: string, to: string | null, place?: string, transform?: string}} handler
 * @returns {unknown[]}
 */
export function destination({ kind, to, place, transform }) {
  if (!to) return [WITHOUT_URL[kind] ?? kind];
  const script = transform && (transform === 'transform' ? 'through a script' : `through the script ${transform}`);
  const [first, ...more] = to.startsWith('command:') ? [`the ${place?.replaceAll('`', '') ?? 'command'}`, script] : [address(to), place, script];
  return [first, more.map((words) => words && h('div', { class: 'faint error' }, words))];
}
