// Lists all handlers with their subscriptions, their backlogs and buttons to pause them.
import { act } from '../act.js';
import { get } from '../api.js';
import { dead, waiting } from '../backlog.js';
import { destination } from '../destination.js';
import { h } from '../dom.js';
import { count, moment } from '../format.js';
import { badge, empty, page, snippet, table } from '../parts.js';
import { to } from '../route.js';

const ORDERS = { none: 'any order', lane: 'in order', latest: 'newest only' };

export async function load(_, signal) {
  const [handlers, backlog] = await Promise.all([get('handlers', {}, signal), get('backlog', {}, signal)]);
  return { handlers: handlers.items, backlog: backlog.items };
}

export function view({ handlers, backlog }) {
  const current = handlers.filter((handler) => !handler.retired_at);
  if (current.length === 0) {
    return page(
      'Handlers',
      undefined,
      empty(
        'No handler yet',
        h('p', null, 'A handler takes events: your application’s URL, or a Rust function. Add one to hookgate.toml:'),
        snippet('[[forward]]\nname = "app"\nfrom = "*"\nto = "http://127.0.0.1:3000/hooks"\nsign = "none"'),
      ),
    );
  }
  return page(
    'Handlers',
    undefined,
    table(
      'Handlers',
      ['Handler', 'Takes', 'Goes to', '>Pending', '>Dead', 'Actions'],
      current.map((handler) => {
        const {
          name,
          events,
          from,
          order,
          sources,
          paused_at: pausedAt,
          paused_by: by,
          paused_reason: why,
          live_workers: workers,
        } = handler;
        const row = backlog.find((row) => row.handler === name);
        const source = sources.length === 1 ? sources[0] : undefined;
        return [
          [
            h('a', { href: to('deliveries', '', { source }), title: 'Show the deliveries of its source' }, name),
            pausedAt && badge('paused'),
            workers === 0 && badge('dead', 'no worker'),
            pausedAt && h('div', { class: 'faint' }, `by ${by} `, moment(pausedAt), why && `: ${why}`),
          ],
          [events.join(', '), h('div', { class: 'faint' }, `from ${from}, ${ORDERS[order]}`)],
          destination(handler),
          count(waiting(row)),
          dead(row),
          pausedAt
            ? act('Resume', { path: 'resume', body: { handler: name }, done: `${name} runs again`, kind: 'primary' })
            : act('Pause', {
                path: 'pause',
                body: { handler: name },
                done: `${name} is paused`,
                title: `Pause the handler ${name}?`,
                ask: 'It starts no more events until you resume it. Events are still received and queued.',
              }),
        ];
      }),
    ),
  );
}
