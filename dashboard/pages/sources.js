// All sources.
import { get, isBuiltIn } from '../api.js';
import { completeness } from '../completeness.js';
import { h } from '../dom.js';
import { address, badge, empty, page, snippet, table } from '../parts.js';
import { to } from '../route.js';

export function load(_, signal) {
  return get('sources', {}, signal);
}

export function view({ items }) {
  if (items.length === 0) {
    return page(
      'Sources',
      undefined,
      empty(
        'No source yet',
        h('p', null, 'A source is an address for one provider. This adds one to hookgate.toml:'),
        snippet('hookgate init stripe'),
      ),
    );
  }
  const hasRepair = items.some(({ repair }) => repair);
  return page(
    'Sources',
    undefined,
    table(
      'Sources',
      ['Source', 'Provider', 'Address', 'Handlers', ...(hasRepair ? ['Repair'] : [])],
      items.map((source) => [
        [h('a', { href: to('sources', source.name) }, source.name), source.paused_at && badge('paused')],
        source.provider,
        isBuiltIn(source) ? 'none: built in' : address(source.address?.url ?? source.address?.path ?? `/in/${source.name}`),
        source.handlers.length > 0 ? source.handlers.join(', ') : h('span', { class: 'bad' }, 'none: its events are stored only'),
        ...(hasRepair ? [source.repair && completeness(source.repair)] : []),
      ]),
    ),
  );
}
