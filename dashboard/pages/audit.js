// The audit trail: who changed what.
import { get } from '../api.js';
import { sentence } from '../audit.js';
import { h } from '../dom.js';
import { moment } from '../format.js';
import { empty, page, table } from '../parts.js';
import { to } from '../route.js';

export function load({ query }, signal) {
  return get('audit', { limit: 100, cursor: query.cursor }, signal);
}

export function view({ items, next }) {
  return page(
    'Audit',
    undefined,
    items.length > 0
      ? table(
          'Changes by operators',
          ['When', 'Who', 'What'],
          items.map((line) => [moment(line.at), line.actor, h('span', { class: 'value' }, sentence(line))]),
        )
      : empty(
          'Nobody has changed anything yet',
          h('p', null, 'Every replay, pause and other change is listed here, with the name of its person or token.'),
        ),
    next && h('a', { href: to('audit', '', { cursor: next }) }, 'Earlier changes'),
  );
}
