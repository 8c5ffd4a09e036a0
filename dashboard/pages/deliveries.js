// Lists all deliveries, newest first, with live updates. The filters are stored in the URL.
import { button } from '../act.js';
import { get, mayOperate, session } from '../api.js';
import { planReplay } from '../bulk.js';
import { h, patch } from '../dom.js';
import { filterBar, loadSources, searchField, selectField, sourceField, tenantField } from '../fields.js';
import { clock, count, exact, moment, when } from '../format.js';
import { LongList } from '../list.js';
import { badge, page } from '../parts.js';
import { reasonInWords } from '../reasons.js';
import { eventCell, stateBadge } from '../recent.js';
import { current, to } from '../route.js';

export const every = 2000;

const STATES = ['pending', 'done', 'dead', 'conflict', 'filtered', 'unhandled'];
const SINCE = { '': 'Any time', '1h': 'Last hour', '24h': 'Last 24 hours', '7d': 'Last 7 days' };
const LONG_KEY = 30;
const KEY_END = 18;
const HOURS = { '1h': 1, '24h': 24, '7d': 168 };
const COLUMNS = { state: 'State', what: 'Event', from: 'Source', object: 'Ordering key', at: 'Received' };
/** How many refused requests a search shows. */
const REFUSED = 3;

/** Kept across navigation, so that the list is unchanged when the user returns from a delivery's page. */
let list;
let listed;
let element;
/** Whether the list has only the deliveries whose id, key or tenant is the text of the search. */
let isExact = false;

export async function load({ query }, signal) {
  const key = JSON.stringify([session.name, session.role, session.tenant, query]);
  if (key !== listed) {
    isExact = await hasExactMatch(query, signal);
    const onSelect = mayOperate() ? showButtons : undefined;
    list = new LongList({ label: 'Deliveries', columns: COLUMNS, row, none, read, onSelect });
    listed = key;
  }
  const [sources, handlers, refused] = await Promise.all([
    loadSources(signal),
    session.tenant ? undefined : get('handlers', {}, signal),
    refusals(query, signal),
    list.update(signal),
  ]);
  return { sources, refused, handlers: handlers?.items.filter((one) => !one.retired_at).map(({ name }) => name) };
}

/** Converts the page's filters to API parameters. */
function filter({ source, handler, tenant, state, search, since }) {
  const after = HOURS[since] && new Date(Date.now() - HOURS[since] * 3_600_000).toISOString();
  return { source, handler, tenant, search, after, ...(state === 'retrying' ? { retrying: true } : { state }) };
}

/** Ids, keys and tenants are found in an index. Bodies must be read, so they are searched only if that finds nothing. */
async function hasExactMatch({ search, inside, ...others }, signal) {
  if (!search || inside) return false;
  let found = {};
  do found = await get('deliveries', { ...filter(others), exact: search, limit: 1, cursor: found.next }, signal);
  while (found.items.length === 0 && found.next);
  return found.items.length > 0;
}

/** The refused requests that a search finds. They have neither a state nor a handler. */
async function refusals(query, signal) {
  if (!query.search || query.state || query.handler) return { items: [] };
  return get('refusals/kept', { ...filter(query), limit: REFUSED }, signal);
}

function read(parameters, signal) {
  const { search, ...others } = { ...filter(current().query), ...parameters };
  return get('deliveries', { ...others, errors: true, [isExact ? 'exact' : 'search']: search }, signal);
}

function none() {
  return Object.values(current().query).some(Boolean)
    ? ['No delivery matches. ', h('a', { href: to('deliveries') }, 'Show all')]
    : [
        'No webhook has arrived yet. ',
        !session.tenant && [h('a', { href: to('sources') }, 'The sources'), ' have the URLs to paste at your providers.'],
      ];
}

function row(delivery) {
  const { source, tenant, ordering_key: key, received_at: at } = delivery;
  const isNamed = !tenant || source.endsWith(`.${tenant}`);
  return [
    stateBadge(delivery),
    eventCell(delivery),
    [h('span', { title: source }, source), !isNamed && h('span', { class: 'faint', title: `Tenant ${tenant}` }, ` ${tenant}`)],
    object(key ?? ''),
    h('time', { datetime: at, title: exact(at) }, isToday(at) ? clock(at).slice(0, 8) : when(at)),
  ];
}

function isToday(text) {
  return new Date(text).toDateString() === new Date().toDateString();
}

/** Renders an ordering key. A long key is shortened in the middle, because its end usually identifies the object. */
function object(key) {
  if (key.length <= LONG_KEY) return h('span', { class: 'mono', title: key }, key);
  return h(
    'span',
    { class: 'mono cut', title: key },
    h('span', null, key.slice(0, -KEY_END)),
    h('span', null, key.slice(-KEY_END)),
  );
}

export function view(data, { query }) {
  const [bar, refused] = [filters(data, query), matches(data.refused, query)];
  if (!element?.isConnected) {
    element = page('Deliveries', h('div', { class: 'row' }), bar, refused, list.element);
    element.classList.add('full');
  } else {
    patch(element.querySelector('form'), bar);
    patch(element.querySelector('.matches'), refused);
    const old = element.querySelector('.long');
    if (old !== list.element) old.replaceWith(list.element);
  }
  showButtons();
  queueMicrotask(() => list.restore());
  return element;
}

function showButtons() {
  const { source, handler, tenant, state, since, search } = current().query;
  const ids = [...list.selected];
  const replay = () => planReplay({ filter: { ids: [...list.selected], handler } }, () => list.unselect());
  const isFiltered = !search && state !== 'retrying' && (source || handler || tenant || state || since);
  const these = to('replays', '', { source, handler, tenant, state, since, plan: 1 });
  const buttons =
    ids.length > 0
      ? [button('Unselect', () => list.unselect()), button(`Replay ${count(ids.length)} selected…`, replay, 'primary')]
      : mayOperate() && isFiltered && h('a', { class: 'button', href: these }, 'Replay these…');
  patch(element.querySelector('.head > .row'), h('div', { class: 'row' }, buttons));
}

function matches({ items, next }, query) {
  const { search, source, tenant } = query;
  const inside = h('a', { href: to('deliveries', '', { ...query, inside: 1 }) }, 'Search inside bodies too');
  const line = ({ id, reason, source, at }) =>
    h('p', null, badge('dead', 'refused'), h('a', { href: to('refused', id) }, reasonInWords(reason)), source, moment(at));
  return h(
    'section',
    { class: 'matches', 'aria-label': 'More results' },
    isExact && h('p', null, 'The list has the deliveries with exactly this id, key or tenant.', inside),
    items.map(line),
    next && h('a', { href: to('refused', '', { search, source, tenant }) }, 'Search earlier refused requests'),
  );
}

function filters({ sources, handlers }, query) {
  const any = (words, names) => [['', words], ...names.map((name) => [name, name])];
  return filterBar(
    searchField(query.search, 'Search by id, key, tenant or text  ( / )'),
    selectField('state', 'State', query.state, any('Any state', ['retrying', ...STATES])),
    sourceField(sources, query.source, 'Any source'),
    handlers && selectField('handler', 'Handler', query.handler, any('Any handler', handlers)),
    tenantField(query.tenant),
    selectField('since', 'Received', query.since, Object.entries(SINCE)),
  );
}
