// Lists all deliveries, newest first, with live updates. The filters are stored in the URL.
import { get, mayOperate } from '../api.js';
import { h } from '../dom.js';
import { clock, count, exact, when } from '../format.js';
import { LongList } from '../list.js';
import { badge, page } from '../parts.js';
import { amend, current, to } from '../route.js';

export const every = 2000;

const STATES = ['pending', 'done', 'dead', 'conflict', 'filtered', 'unhandled'];
const SINCE = { '': 'Any time', '1h': 'Last hour', '24h': 'Last 24 hours', '7d': 'Last 7 days' };
const LONG_KEY = 30;
const KEY_END = 18;
const HOURS = { '1h': 1, '24h': 24, '7d': 168 };

/** Kept across navigation, so that the list is unchanged when the user returns from a delivery's page. */
let list;
let listed;
let element;

export async function load({ query }, signal) {
  const key = JSON.stringify(query);
  const isKnown = key === listed;
  if (!isKnown) {
    list = new LongList({ label: 'Deliveries', columns: ['State', 'Event', 'Source', 'Ordering key', 'Received'], row, none, read });
    listed = key;
  }
  const [sources] = await Promise.all([get('sources', {}, signal), list.update(signal)]);
  return { sources: sources.items.map(({ name }) => name) };
}

/** Converts the page's filters to API parameters. */
export function filter({ source, state, search, since }) {
  const after = HOURS[since] && new Date(Date.now() - HOURS[since] * 3_600_000).toISOString();
  return state === 'retrying' ? { source, search, after, retrying: true } : { source, state, search, after };
}

function read(parameters, signal) {
  return get('deliveries', { ...filter(current().query), ...parameters }, signal);
}

function none() {
  return Object.values(current().query).some(Boolean)
    ? ['No delivery matches. ', h('a', { href: to('deliveries') }, 'Show all')]
    : [
        'No webhook has arrived yet. ',
        h('a', { href: to('sources') }, 'The sources'),
        ' have the URLs to paste at your providers.',
      ];
}

function row(delivery) {
  const { id, state, retrying, held, stopped, event_type: type, source, ordering_key: key, received_at: at, copies, events } = delivery;
  return [
    badge(stopped ?? (held ? 'held' : retrying ? 'retrying' : state)),
    [
      h('a', { href: to('deliveries', id) }, type ?? 'no type'),
      events > 1 && h('span', { class: 'faint' }, ` ${count(events)} events`),
      delivery.fetched && h('span', { class: 'faint' }, ' fetched'),
      copies > 0 && h('span', { class: 'faint' }, ` +${count(copies)} duplicate${copies > 1 ? 's' : ''}`),
    ],
    source,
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

export function view({ sources }, { query }) {
  const same = element?.isConnected;
  const bar = filters(sources, query);
  if (!same) {
    element = page('Deliveries', h('div', { class: 'row' }), bar, list.element);
    element.classList.add('full');
  } else {
    sync(element.querySelector('form'), bar);
    const old = element.querySelector('.long');
    if (old !== list.element) old.replaceWith(list.element);
  }
  element.querySelector('.head > .row').replaceChildren(...replays(query));
  queueMicrotask(() => list.restore());
  return element;
}

function replays(query) {
  const { source, state, since } = query;
  if (!mayOperate() || query.search || state === 'retrying' || !(source || state || since)) return [];
  return [h('a', { class: 'button', href: to('replays', '', { source, state, since, plan: 1 }) }, 'Replay these…')];
}

function filters(sources, query) {
  const set =
    (name) =>
    ({ target }) =>
      amend({ [name]: target.value });
  const select = (name, label, options) =>
    h(
      'select',
      { name, 'aria-label': label, onchange: set(name) },
      options.map(([value, words]) => h('option', { value, selected: value === (query[name] ?? '') }, words)),
    );
  let timer;
  const search = ({ target }) => {
    clearTimeout(timer);
    timer = setTimeout(() => amend({ search: target.value.trim() }), 300);
  };
  return h(
    'form',
    { class: 'row filters', role: 'search', onsubmit: (event) => event.preventDefault() },
    h('input', {
      id: 'search',
      type: 'search',
      name: 'search',
      value: query.search ?? '',
      oninput: search,
      autocomplete: 'off',
      placeholder: 'Search by id, ordering key, event or any text  ( / )',
      'aria-label': 'Search',
    }),
    select('state', 'State', [['', 'Any state'], ['retrying', 'retrying'], ...STATES.map((state) => [state, state])]),
    select('source', 'Source', [['', 'Any source'], ...sources.map((name) => [name, name])]),
    select('since', 'Received', Object.entries(SINCE)),
  );
}

/** Copies the filters from the URL into the form, except for the field in which the user is typing. */
function sync(form, wanted) {
  for (const field of wanted.elements) {
    const shown = form.elements[field.name];
    if (shown.tagName === 'SELECT' && shown.options.length !== field.options.length) shown.replaceChildren(...field.options);
    if (shown !== document.activeElement) shown.value = field.value;
  }
}
