// The part of a source's page that shows which events never arrived, and gets them back.
import { act, button, confirm, notify } from './act.js';
import { Problem, get, mayOperate, post } from './api.js';
import { completeness, minute } from './completeness.js';
import { h } from './dom.js';
import { count, many, moment } from './format.js';
import { badge, fact, facts, table } from './parts.js';
import { prose, sentence } from './prose.js';
import { refresh } from './refresh.js';
import { item } from './trouble.js';

/**
 * @typedef {import('./completeness.js').Completeness} Completeness
 * @typedef {import('./completeness.js').Gap} Gap
 * @typedef {{event_id: string, event_type: string | null, happened_at: string, state: string,
 *   problem: string | null}} MissingEvent
 * @typedef {{items: MissingEvent[], next: string | null}} Events
 * @typedef {{id: number, source: string, plan: boolean, state: string, asked_at: string, asked_by: string | null,
 *   since: string | null, until: string | null, cut: string | null, listed: number, missing: number, recovered: number,
 *   still_missing: number, lost: number, in_doubt: number, gap: number | null,
 *   before_source: boolean, failure: string | null, ended_at: string | null}} Repair
 * @typedef {{latest?: Repair, found?: Events, missing?: Events}} Repairs
 * @typedef {{name: string, repair: Completeness | null}} Source
 */

const FIRST = { limit: 10 };
const RANGES = { '1h': 'Last hour', '1d': 'Last 24 hours', '3d': 'Last 3 days', '7d': 'Last 7 days', '30d': 'Last 30 days' };

/**
 * Reads the newest repair that was asked for, and the first events that it found and that are still missing.
 *
 * @param {Source} source
 * @param {AbortSignal} signal
 * @returns {Promise<Repairs>}
 */
export async function loadRepairs({ name, repair: state }, signal) {
  if (!state) return {};
  const [latest] = (await get('repairs', { source: name, limit: 1 }, signal)).items;
  const [found, missing] = await Promise.all([
    latest?.plan ? get(`repairs/${latest.id}/events`, FIRST, signal) : undefined,
    state.missing > 0 || state.gaps.length > 0 ? get(`sources/${name}/missing`, FIRST, signal) : undefined,
  ]);
  return { latest, found, missing };
}

/**
 * @param {Source} source
 * @param {Repairs} repairs
 * @returns {Element | undefined}
 */
export function repairSection({ name, repair: state }, { latest, found, missing }) {
  if (!state) return undefined;
  const troubles = [
    state.failure && item('bad', 'Reconciliation is failing, and will be retried automatically', prose(state.failure)),
    ...state.problems.map(({ kind, text, advice }) =>
      item(kind === 'remark' ? 'warn' : 'bad', prose(sentence(text)), prose(`${sentence(advice)}.`)),
    ),
    ...state.gaps.map((one) => gap(name, one)),
  ].filter(Boolean);
  return h(
    'section',
    { class: 'repair', 'aria-label': 'Reconciliation' },
    h('h2', null, 'Reconciliation: ', completeness(state)),
    facts(
      fact('Last compared', state.compared_at && moment(state.compared_at)),
      fact('Next comparison', state.next_at && moment(state.next_at)),
      fact('The provider’s rate limit ends', state.quiet_until && moment(state.quiet_until)),
      fact('Endpoint at the provider', state.endpoints.join(', ')),
    ),
    troubles.length > 0 && h('ul', { class: 'troubles' }, troubles),
    events('Events that never arrived', missing, `hookgate repair missing ${name} --all`),
    mayOperate() && planner(name),
    latest && result(latest, found),
  );
}

/** @type {(source: string, gap: Gap) => Element} */
function gap(source, { id, since, until, reason, events: lost, in_doubt: inDoubt }) {
  const what = lost === null ? 'Events may be' : many(lost, 'event is', 'events are');
  const dismiss = () =>
    confirm({
      title: `Dismiss gap ${id}?`,
      content: [
        h('p', null, 'It is no longer reported, and its events do not run. Check your data against the provider’s first.'),
        h('div', { class: 'row fields' }, h('label', null, 'Reason', h('input', { name: 'reason', maxlength: 500 }))),
      ],
      words: 'Dismiss',
      run: async (/** @type {FormData} */ form) => {
        await post(`sources/${source}/gaps/dismiss`, { gap: id, reason: form.get('reason') || undefined });
        notify(`Gap ${id} is dismissed`);
        await refresh();
      },
    });
  const title = [`${what} ${inDoubt ? 'in doubt' : 'lost'} from `, minute(since), ' to ', minute(until)];
  const plan = inDoubt && act('List its events', { path: `sources/${source}/repair`, body: { gap: id, plan: true }, done: 'The plan is below' });
  return item('bad', title, prose(`${sentence(reason)}.`), plan, button('Dismiss…', dismiss));
}

/**
 * The first events of a list, with the `command` that prints all.
 *
 * @type {(label: string, list: Events | undefined, command: string) => unknown}
 */
function events(label, list, command) {
  if (!list?.items.length) return undefined;
  const hasWhy = list.items.some(({ problem }) => problem);
  const rows = list.items.map(({ event_id: id, event_type: type, happened_at: at, state, problem }) => [
    h('span', { class: 'mono value' }, id),
    h('span', { class: 'value' }, type),
    minute(at),
    badge(state),
    ...(hasWhy ? [problem && h('span', null, prose(problem))] : []),
  ]);
  return h(
    'div',
    { 'data-key': label },
    table(label, ['Event', 'Type', 'Occurred', 'State', ...(hasWhy ? ['Reason'] : [])], rows),
    list.next && h('p', { class: 'faint' }, 'These are the oldest. ', h('code', null, command), ' lists all.'),
  );
}

/** @type {(source: string) => Element} */
function planner(source) {
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target), event.submitter);
    try {
      await post(`sources/${source}/repair`, { since: form.get('since'), plan: form.has('plan') });
    } catch (problem) {
      if (!(problem instanceof Problem)) throw problem;
      notify(`${problem.message} ${problem.action}`, true);
    }
    await refresh();
  };
  const options = Object.entries(RANGES).map(([value, words]) => h('option', { value, selected: value === '1d' }, words));
  return h(
    'form',
    { class: 'row', 'data-own': true, 'data-key': 'planner', onsubmit: submit },
    h('label', null, 'Compare', h('select', { name: 'since' }, options)),
    h('button', { name: 'plan' }, 'Preview'),
    h('button', null, 'Reconcile now'),
  );
}

/** @type {(repair: Repair, found: Events | undefined) => Element} */
function result(repair, found) {
  const { id, source, plan, state, asked_at: at, asked_by: by, since, until, cut, listed, missing, failure } = repair;
  const counts = `${many(listed, 'event')} listed, ${missing === 0 ? 'none' : count(missing)} missing`;
  const recovered = !plan && missing > 0 && `, ${count(repair.recovered)} recovered`;
  const isOffered = plan && state === 'done' && missing > repair.in_doubt;
  const warning = repair.before_source ? 'Events that were handled before the source existed run again.' : undefined;
  return h(
    'div',
    { class: 'planner', role: 'group', 'aria-label': 'Latest reconciliation', 'data-key': `repair ${id}` },
    h(
      'div',
      { class: 'row' },
      h('b', null, `${plan ? 'Plan' : 'Reconciliation'} ${id}`),
      state === 'done' && repair.still_missing + repair.lost + repair.in_doubt > 0 ? badge('missing', 'incomplete') : badge(state),
      h('span', { class: 'faint' }, moment(at), by && ` by ${by}`),
    ),
    since && until && h('p', null, 'From ', minute(since), ' to ', minute(until), `: ${counts}`, recovered, '.'),
    cut && h('p', { class: 'faint' }, prose(`${since ? 'It begins later than was asked' : 'Nothing was compared'}, because ${cut}.`)),
    failure && h('p', { class: 'bad' }, prose(sentence(failure))),
    events('Events that the plan found', found, `hookgate repair show ${id} --all`),
    h(
      'div',
      { class: 'row' },
      !repair.ended_at && act('Cancel', { path: `repairs/${id}/cancel`, done: `Reconciliation ${id} is cancelled` }),
      // The plan's own times, so that the repair covers what the plan did.
      isOffered &&
        act(`Recover ${many(missing - repair.in_doubt, 'event')}`, {
          path: `sources/${source}/repair`,
          body: repair.gap ? { gap: repair.gap } : { since, until, before_source: repair.before_source },
          ask: repair.gap ? 'These events run, even if they were handled elsewhere.' : warning,
          done: 'The reconciliation has started',
          kind: 'primary',
        }),
    ),
  );
}
