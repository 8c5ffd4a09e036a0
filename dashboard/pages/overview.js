// The overview page shows the traffic and any problems that need an operator.
import { get, isBuiltIn, metrics } from '../api.js';
import { dead, oldest, waiting, withError } from '../backlog.js';
import { breakers as allBreakers } from '../breaker.js';
import { bars } from '../chart.js';
import { completeness } from '../completeness.js';
import { h } from '../dom.js';
import { clock, count, duration, many, moment, when } from '../format.js';
import { backlog as intakeBacklog, intakeLog } from '../intake.js';
import { badge, choice, page, snippet, table } from '../parts.js';
import { to } from '../route.js';
import { RANGES, USUAL, collect, quantile, together, total } from '../traffic.js';
import { troubles } from '../trouble.js';

/** The maximum number of recent refusals to load. */
const REMEMBERED = 200;

/**
 * While the database is away, all that can be shown is the intake log.
 *
 * @param {{query: Record<string, string>}} route
 * @param {AbortSignal} signal
 */
export async function load(route, signal) {
  try {
    return await everything(route, signal);
  } catch (problem) {
    const log = problem.type === 'urn:hookgate:problem:database-unavailable' && (await intakeLog(signal));
    if (!log) throw problem;
    return { problem, log };
  }
}

async function everything({ query }, signal) {
  const items = async (path, parameters) => (await get(path, parameters, signal)).items;
  const [traffic, sources, handlers, backlog, attention, breakers, refused, text] = await Promise.all([
    collect(query.range, signal),
    items('sources'),
    items('handlers'),
    items('backlog'),
    get('attention', {}, signal),
    allBreakers(signal),
    get('refusals', { limit: REMEMBERED }, signal),
    metrics(signal),
  ]);
  const findings = await Promise.all(attention.findings.map((finding) => withError(finding, signal)));
  return { traffic, sources, handlers, backlog, breakers, refused, text, ok: attention.ok, findings };
}

/** Whether only part of the traffic counts is loaded. If so, the page is loaded again at once. */
export function isPartial({ traffic }) {
  return traffic?.isPartial;
}

export function view(data, { query }) {
  if (data.problem) return page('Overview', undefined, h('p', { role: 'alert' }, data.problem.message), intakeBacklog(data.log));
  const { traffic, sources, handlers, backlog } = data;
  const endpoints = sources.filter((source) => !isBuiltIn(source));
  const isSilent = traffic.sources.size === 0;
  if (endpoints.length === 0 && isSilent && data.ok) return page('Overview', undefined, welcome());
  const range = RANGES[query.range] ? query.range : USUAL;
  const ranges = choice(
    'Time range',
    Object.entries(RANGES).map(([name, { words }]) => ({ words, href: to('', '', { range: name }), isCurrent: name === range })),
  );
  return page(
    'Overview',
    ranges,
    attention(data),
    figures(data),
    isSilent ? endpoints.length > 0 && firstEvent(endpoints) : history(traffic, range),
    sourceTable(data),
    handlerTable(handlers, backlog, traffic),
  );
}

function attention(data) {
  return h(
    'section',
    { 'aria-label': 'Needs attention' },
    data.ok && h('p', { class: 'calm' }, badge('ok', 'All good'), ' Nothing needs attention.'),
    data.findings.length > 0 && h('ul', { class: 'troubles' }, troubles(data)),
  );
}

function figures({ traffic, backlog, refused, text }) {
  const received = total(together([...traffic.sources.values()])).good;
  const copies = total(together([...traffic.copies.values()])).good;
  const handled = total(together([...traffic.handlers.values()]));
  const more = traffic.isCut ? '+' : '';
  const queued = backlog.reduce((sum, row) => sum + waiting(row), 0);
  const [first] = backlog
    .map((row) => row.oldest_received_at)
    .filter(Boolean)
    .sort();
  const [half, most] = [0.5, 0.99].map((share) => quantile(text, share));
  return h(
    'dl',
    { class: 'figures' },
    figure('Received', count(received) + more, copies > 0 && `and ${many(copies, 'duplicate')}`),
    figure('Handled', count(handled.good) + more, handled.bad > 0 && many(handled.bad, 'failed attempt')),
    figure('Pending', count(queued), first && ['oldest: ', moment(first)]),
    figure('Refused', refusals(refused.items, traffic.since)),
    figure('Answer to senders in', half === undefined ? '–' : duration(half), most !== undefined && `99% in ${duration(most)}`),
  );
}

/**
 * Counts the refusals in the chart's time range. If `name` is given, counts only that source. The page loads only the
 * newest refusals across all sources, so the count may be too low. It then ends with `+`.
 */
function refusals(items, since, name) {
  const recent = items.filter(({ at }) => Date.parse(at) >= since * 1000);
  const found = recent.filter(({ source }) => name === undefined || source === name).length;
  return `${count(found)}${recent.length === REMEMBERED ? '+' : ''}`;
}

function figure(name, value, note) {
  return h('div', null, h('dt', null, name), h('dd', null, value), h('dd', { class: 'note' }, note || '\u00a0'));
}

function history(traffic, range) {
  const steps = together([...traffic.sources.values()]);
  const label = `Deliveries received in the last ${RANGES[range].words}: ${count(total(steps).good)}`;
  const tip = ({ at, good }) => `${clock(at * 1000).slice(0, 5)}: ${many(good, 'delivery', 'deliveries')}`;
  const highest = Math.max(...steps.map(({ good }) => good));
  return h(
    'figure',
    { class: 'history' },
    h(
      'div',
      { class: 'head' },
      h('h2', null, `Deliveries received in the last ${RANGES[range].words.replace('1 ', '')}`),
      h('span', { class: 'note' }, `The highest bar is ${count(highest)} in ${duration(RANGES[range].step)}`),
    ),
    bars(steps, { label, height: 90, tip }),
    h(
      'figcaption',
      null,
      h('span', null, when(traffic.since * 1000)),
      traffic.isCut && h('span', null, traffic.isPartial ? 'Counting earlier deliveries…' : 'Only the newest deliveries are counted.'),
      h('span', null, 'now'),
    ),
  );
}

function sourceTable({ sources, traffic, refused, text }) {
  const rows = sources.map(({ name, provider, paused_at: pausedAt, repair }) => {
    const steps = traffic.sources.get(name);
    const refusedHere = refusals(refused.items, traffic.since, name);
    return [
      [
        h('a', { href: to('sources', name) }, name),
        provider !== name && h('span', { class: 'faint' }, ` ${provider}`),
        pausedAt && badge('paused'),
        repair && h('div', { class: 'note' }, completeness(repair)),
      ],
      spark(steps, `Received by ${name}`),
      h('a', { href: to('deliveries', '', { source: name }) }, count(total(steps).good)),
      count(total(traffic.copies.get(name)).good),
      refusedHere === '0' ? '0' : h('a', { href: to('refused') }, refusedHere),
      ...[0.5, 0.99].map((share) => quantile(text, share, name)).map((time) => (time === undefined ? '–' : duration(time))),
      moment(traffic.newest.get(name)),
    ];
  });
  return h(
    'section',
    null,
    h('h2', null, 'Sources'),
    table('Sources', ['Source', 'Received', '>Deliveries', '>Duplicates', '>Refused', '>Answer p50', '>Answer p99', '>Newest'], rows),
  );
}

function handlerTable(handlers, backlog, traffic) {
  const rows = handlers
    .filter((handler) => !handler.retired_at)
    .map(({ name, paused_at: pausedAt }) => {
      const steps = traffic.handlers.get(name);
      const { good, bad } = total(steps);
      const row = backlog.find(({ handler }) => handler === name);
      return [
        [h('a', { href: to('handlers') }, name), pausedAt && badge('paused')],
        spark(steps, `Handled by ${name}`),
        count(good),
        count(bad),
        count(waiting(row)),
        oldest(row),
        dead(row),
      ];
    });
  return h(
    'section',
    null,
    h('h2', null, 'Handlers'),
    rows.length > 0
      ? table('Handlers', ['Handler', 'Handled', '>Done', '>Failed attempts', '>Pending', '>Oldest', '>Dead'], rows)
      : h('p', null, 'No handler takes events yet. Add a [[forward]] to hookgate.toml with the URL of your application.'),
  );
}

function spark(steps = [], label) {
  const { good, bad } = total(steps);
  return good + bad > 0 ? bars(steps, { label: `${label}: ${count(good)}${bad ? `, and ${count(bad)} failures` : ''}` }) : '';
}

function welcome() {
  return h(
    'div',
    { class: 'empty' },
    h('h2', null, 'Receive your first webhook'),
    h('p', null, 'This gateway has no source yet. Add one for your provider, then start the gateway again:'),
    snippet('hookgate init stripe'),
    h('p', null, 'The command prints the URL to paste at the provider. To look around first, run the demo:'),
    snippet('hookgate dev --demo'),
  );
}

function firstEvent(sources) {
  const lines = sources
    .slice(0, 4)
    .map(({ name, address }) =>
      h(
        'div',
        null,
        h('dt', null, name),
        h('dd', null, snippet(address?.url ?? `https://YOUR-HOST${address?.path ?? `/in/${name}`}`)),
      ),
    );
  return h(
    'div',
    { class: 'empty' },
    h('h2', null, 'No webhooks in this time'),
    h('p', null, 'Paste the URL of a source at its provider:'),
    h('dl', null, lines),
    h('p', null, 'Or send a signed sample yourself:'),
    snippet(`hookgate send ${sources[0].name}`),
  );
}
