// Tries a condition or a script on stored events. The URL holds the draft, as far as it differs from what is deployed.
import { get, send } from '../api.js';
import { h } from '../dom.js';
import { labelled, loadSources, selectField, sourceField } from '../fields.js';
import { many } from '../format.js';
import { copier, empty, page, pager, part } from '../parts.js';
import { refresh } from '../refresh.js';
import { amend, current, to } from '../route.js';
import { tally, triedEvent } from '../trial.js';

/**
 * @typedef {ReturnType<typeof current>} Route
 * @typedef {{when: string, hidden_conditions: number, script: string | null, secrets: string[]}} Deployed
 * @typedef {{deployed?: Deployed | null, error: string | null, toml?: string, items: import('../trial.js').Tried[],
 *   next?: string | null}} Trial
 * @typedef {{trial: Trial, handlers: string[], sources: import('../fields.js').Sources}} Data
 */

/**
 * The page stays the same element while its form is in use, so that an update takes neither text nor the undo history.
 * `form` tells what the form stands for, and `hash` which URL the results belong to.
 *
 * @type {{element: Element, results: Element, form: string, hash: string, data: Data} | undefined}
 */
let shown;

/** @type {(query: Record<string, string | undefined>) => string} */
const formOf = ({ handler, source, delivery, when, script }) => to('try', '', { handler, source, delivery, when, script });

/** @type {(route: Route, signal: AbortSignal) => Promise<Data>} */
export async function load({ query: { handler, source, delivery, when, script, cursor } }, signal) {
  if (shown?.element.isConnected && shown.hash === location.hash) return shown.data;
  const running = send('POST', 'api/v1/trials', { handler, source, delivery, when, script, cursor }, signal).catch((problem) => {
    if (![400, 404, 409, 413].includes(problem.status)) throw problem;
    return { error: problem.message, items: [] };
  });
  const [trial, { items }, sources] = await Promise.all([running, get('handlers', {}, signal), loadSources(signal)]);
  const inFile = /** @type {{name: string, kind: string}[]} */ (items).filter(({ kind }) => ['forward', 'pull'].includes(kind));
  return { trial, handlers: inFile.map(({ name }) => name), sources };
}

/** @type {(data: Data, route: Route) => Element} */
export function view(data, route) {
  if (shown?.data === data) return shown.element;
  const { deployed } = data.trial;
  const isRedeployed = deployed && JSON.stringify(deployed) !== JSON.stringify(shown?.data.trial.deployed);
  if (!shown?.element.isConnected || shown.form !== formOf(route.query) || isRedeployed) {
    const results = h('div', { class: 'trial' });
    const about = h('p', { class: 'faint' }, 'It runs on stored events. Nothing is sent or saved.');
    const element = page('Try a condition or script', about, form(data, route), results);
    // With a new key, this element replaces the former one instead of being patched into it.
    element.setAttribute('data-key', `try ${performance.now()}`);
    shown = { element, results, form: formOf(route.query), hash: '', data };
  }
  Object.assign(shown, { hash: location.hash, data });
  shown.results.replaceChildren(...outcome(data.trial, route));
  return shown.element;
}

/** @type {(data: Data, route: Route) => Element} */
function form({ trial: { deployed }, handlers, sources }, { query }) {
  const when = editor('when', query.when, deployed?.when, '[{ json = "/livemode", equals = true }]');
  const script = editor('script', query.script, deployed?.script, 'event => ({ body: { type: event.type } })');
  const hasScript = deployed?.script !== null || query.script !== undefined;
  const handler = selectField('handler', 'Handler', query.handler, [['', 'No handler'], ...handlers.map((name) => [name, name])]);

  /** @type {(event: Event) => void} */
  const run = (event) => {
    event.preventDefault();
    const element = /** @type {HTMLFormElement} */ (event.currentTarget);
    const chosen = Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value).trim()]));
    const next = { ...chosen, when: when.draft(), script: script.draft() };
    if (shown) Object.assign(shown, { hash: '', form: chosen.handler === (query.handler ?? '') ? formOf(next) : '' });
    if (formOf(next) === formOf(current().query) && !current().query.cursor) refresh();
    else amend({ ...next, cursor: undefined });
  };
  const onchange = (/** @type {Event} */ event) => event.target instanceof HTMLSelectElement && run(event);
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) run(event);
  };
  const hidden = deployed?.hidden_conditions ? ` Applied but not shown: ${many(deployed.hidden_conditions, 'condition')} on credentials.` : '';
  const secrets = deployed?.secrets.length ? ` It gets *** for ${deployed.secrets.join(', ')}.` : '';
  const delivery = h('input', { name: 'delivery', 'aria-label': 'Delivery', placeholder: 'Any delivery id', value: query.delivery });
  return h(
    'form',
    { class: 'trial', onsubmit: run, onchange, onkeydown },
    h('div', { class: 'row' }, handler, sourceField(sources, query.source, 'Any source'), delivery),
    h(
      'div',
      { class: 'abreast' },
      labelled('Condition', when.field, `The value of “when”, as in the file.${hidden}`),
      hasScript && labelled('Script', script.field, `The JavaScript function of “transform”.${secrets}`),
    ),
    h('div', { class: 'row' }, h('button', { class: 'primary' }, 'Run'), h('span', { class: 'note' }, 'or Ctrl+Enter')),
  );
}

/**
 * A field, and its text for the URL. That is a space if the user has emptied it, because a URL leaves out empty values.
 *
 * @type {(id: string, drafted: string | undefined, deployed: string | null | undefined, placeholder: string) =>
 *   {field: Element, draft: () => string | undefined}}
 */
function editor(id, drafted, deployed, placeholder) {
  const properties = { id, class: 'code', rows: 7, spellcheck: 'false', autocapitalize: 'off', placeholder, value: deployed };
  const field = /** @type {HTMLTextAreaElement} */ (h('textarea', properties));
  // The field has normalised the line ends.
  const untouched = field.value;
  if (drafted !== undefined) field.value = drafted.trim() && drafted;
  return { field, draft: () => (field.value === untouched ? undefined : field.value || ' ') };
}

/** @type {(trial: Trial, route: Route) => Element[]} */
function outcome({ deployed, error, toml, items, next }, route) {
  if (error) return [h('p', { class: 'bad reason', role: 'alert' }, error)];
  const { handler, when, script, cursor } = route.query;
  const opened = items.find((item) => item.deployed) ?? (script && items.find(({ tried }) => tried.message));
  const none = next ? 'Older deliveries may have some.' : 'A trial needs a stored event that the handler’s “from” and “events” match.';
  const events = part(
    cursor ? 'Older events' : 'The newest events',
    pager(route, next),
    items.length === 0 ? empty('No events to try', h('p', null, none)) : h('p', { role: 'status' }, tally(items, Boolean(deployed))),
    items.map((item) => triedEvent(item, item === opened || items.length === 1)),
  );
  if (when === undefined && script === undefined) return [events];
  const removed = [when === ' ' && !deployed?.hidden_conditions && ' Remove “when”.', script === ' ' && ' Remove “transform”.'];
  const file = part(
    'For the configuration file',
    toml && copier(toml, 'Copy'),
    toml && h('pre', { class: 'text', tabindex: 0 }, toml),
    h('p', { class: 'note' }, `Edit the table of ${handler ?? 'a handler'}.`, removed, ' Then reload the gateway.'),
  );
  return [events, file];
}
