// Shows the problems that need an operator, each with its cause and a button to resolve it.
import { sourceLink } from './access.js';
import { get, mayOperate } from './api.js';
import { waiting } from './backlog.js';
import { breakers as allBreakers, callNow, parts, why } from './breaker.js';
import { causeLines, loadCauses, sharedStatus } from './causes.js';
import { h } from './dom.js';
import { count as number, duration, many, moment } from './format.js';
import { resumeAll } from './lane.js';
import { outagePanels } from './outage.js';
import { pauseEnd, pausesOf, resumeButton, scope } from './pause.js';
import { prose } from './prose.js';
import { to } from './route.js';
import { attention } from './usage.js';

/**
 * @typedef {{kind: string, severity: string, about: string, count: number, summary: string, advice: string,
 *   link?: string, detail: Record<string, any>, causes?: import('./causes.js').Causes}} Finding
 * @typedef {import('./pause.js').ActivePause} ActivePause
 * @typedef {{ok: boolean, problems: Finding[][], incidents: import('./incidents.js').Incident[],
 *   breakers: {name: string, holder?: string | false}[],
 *   backlog?: {handler: string}[], handlers?: import('./outage.js').Handler[]}} Loaded
 */

const OF_HANDLERS = /^(job|lane|queue|handler|destination|step|compensation)\./;
const OF_SOURCES = /^(source|request|refusals|delivery)\./;
const TONES = ['bad', 'warn', 'info'];
/** The most endpoints that a card names. */
const NAMED = 3;

/**
 * Loads the problems of `GET /attention`, or only those that concern `handler`.
 *
 * @param {AbortSignal} signal
 * @param {string} [handler]
 * @returns {Promise<Loaded>}
 */
export function loadTroubles(signal, handler) {
  const concerns = ({ kind, about, detail }) => {
    if (!handler || (kind === 'pause.active' && detail.scope === 'all')) return true;
    return OF_HANDLERS.test(kind) ? (parts(about).forward ?? about) === handler : detail.handler === handler;
  };
  return loadProblems(signal, concerns);
}

/**
 * Loads the problems and pauses of a source or an endpoint, for its own page.
 *
 * @param {AbortSignal} signal
 * @param {{name: string, tenant: string | null, handlers: string[]}} source
 * @returns {Promise<Loaded & {pauses: ActivePause[]}>}
 */
export async function loadSourceTroubles(signal, { name, tenant, handlers }) {
  /** @param {Finding} finding */
  const concerns = ({ kind, about, detail }) => OF_SOURCES.test(kind) && (about === name || Boolean(detail.endpoints?.includes(name)));
  const [loaded, pauses] = await Promise.all([loadProblems(signal, concerns), get('pauses', {}, signal)]);

  /** @param {Finding} finding */
  const withoutLinkToThisPage = (finding) => (finding.link === to('sources', name) ? { ...finding, link: undefined } : finding);
  return {
    ...loaded,
    problems: loaded.problems.map((findings) => findings.map(withoutLinkToThisPage)),
    pauses: pausesOf(pauses.items, { source: name, tenant }).filter(({ handler }) => !handler || handlers.includes(handler)),
  };
}

/** @type {(signal: AbortSignal, concerns: (finding: Finding) => boolean) => Promise<Loaded>} */
async function loadProblems(signal, concerns) {
  const [{ ok, findings, problems, incidents }, breakers] = await Promise.all([attention(signal), allBreakers(signal)]);
  const chosen = problems.map((problem) => problem.findings.map((n) => findings[n])).filter((group) => group.some(concerns));
  const withCauses = async (finding) => ({ ...finding, causes: await loadCauses(finding, signal) });
  const explained = chosen.map((group) => Promise.all(group.map(withCauses)));
  return { ok, breakers, incidents, problems: await Promise.all(explained) };
}

/**
 * Says which part of a handler's pending jobs a finding counts, such as `10 of its 190 pending jobs`. The two numbers are
 * read at different moments, so the whole may be the smaller.
 *
 * @type {(jobs: number, handler: string, data: Loaded) => string}
 */
function share(jobs, handler, { backlog = [] }) {
  const all = waiting(backlog.find((row) => row.handler === handler));
  return all > jobs ? `${number(jobs)} of its ${number(all)} pending jobs` : many(jobs, 'pending job');
}

/**
 * Renders a card for each problem: its cause, and below that its other findings. The API decides what is a problem.
 * This module only adds buttons.
 *
 * @param {Loaded} data
 */
export function troubles(data) {
  const card = (findings) => {
    const [cause, ...others] = withoutRepeats(findings, data).map((finding) => describe(finding, data));
    const worst = TONES.find((one) => findings.some((finding) => tone(finding) === one));
    const made = item(worst, ...cause);
    made.append(...outagePanels(findings, data.handlers ?? []));
    for (const [title, help, ...buttons] of others) {
      made.append(h('div', { class: 'also' }, h('div', null, title, h('p', null, help)), h('div', { class: 'row' }, buttons)));
    }
    return made;
  };
  return data.problems.length > 0 && h('ul', { class: 'troubles' }, data.problems.map(card));
}

/**
 * Leaves out the findings that only repeat what the panel of a handler's outage shows.
 *
 * @type {(findings: Finding[], data: Loaded) => Finding[]}
 */
export function withoutRepeats(findings, { breakers }) {
  /** @param {Finding} finding */
  const isRepeat = ({ kind, about }) => {
    const handler = parts(about).forward ?? about;
    const outage = findings.find((other) => other.kind === 'handler.failing' && other.about === handler);
    if (!outage) return false;

    if (kind === 'job.retrying') return outage.detail.state === 'down';
    // "Retry now" does not close a breaker that an operator has opened.
    if (kind === 'destination.open') return !breakers.some(({ name, holder }) => name === about && holder);
    return kind === 'queue.old';
  };
  return findings.filter((finding) => !isRepeat(finding));
}

/**
 * The title, help and buttons for each kind of finding. Other kinds are shown in the API's words.
 *
 * @type {Record<string, (finding: Finding, data: Loaded) => unknown[] | undefined>}
 */
const VIEWS = {
  'job.dead': ({ about, count, causes }) => [
    [h('b', null, about), ` has ${many(count, 'dead job')}`],
    [causeLines(causes), 'A dead job runs again only when you replay it. To give up on it, dismiss it in the list.'],
    replay(about),
  ],
  'lane.halted': ({ about, count, detail, causes }, data) => [
    [h('b', null, about), ` has ${many(count, 'halted lane')}`],
    [causeLines(causes), `A failure holds up ${share(detail.jobs, about, data)} until you resume.`],
    resumeAll(about, 'Resume all…'),
  ],
  'lane.paused': ({ about, count, detail }, data) => [
    [h('b', null, about), ` has ${many(count, 'paused lane')}`],
    `That holds up ${share(detail.jobs, about, data)} until you resume.`,
  ],
  'job.retrying': ({ about, count, detail, causes, summary, advice }, data) => [
    [
      h('b', null, about),
      ` ${detail.failing > 0 ? 'keeps failing' : 'failed'} on ${many(count, 'event')}`,
      sharedStatus(causes) && `: ${sharedStatus(causes)}`,
      detail.blocked > 0 && (count === 1 ? `, with ${many(detail.blocked, 'event')} waiting behind it` : ', with later events waiting'),
    ],
    detail.skip_command
      ? prose(`${summary}. ${advice}.`)
      : [causeLines(causes), `${share(count, about, data)} failed at least once, and will be tried again.`],
    detail.blocked > 0 && blockedLanesLink(about),
  ],
  'job.held': ({ about, count, detail }) => [
    [h('b', null, about), ` has ${many(count, detail?.proxy ? 'held request' : 'held job')}`],
    count === 1 ? 'It needs approval.' : 'They need approval.',
  ],
  'destination.open': ({ about }, { breakers }) => {
    const breaker = breakers.find(({ name }) => name === about);
    if (!breaker) return undefined;
    const state = breaker.holder ? ' is not called, and its events are waiting' : ' keeps failing, and its events are waiting';
    return [[h('b', null, parts(about).forward ?? about), state], why(breaker), callNow(breaker)];
  },
  'handler.failing': (finding) => [
    [h('b', null, finding.about), handlerState(finding)],
    [finding.causes && causeLines(finding.causes), prose(finding.advice), '.'],
    isOneBadEvent(finding) && finding.detail.waiting > 0 && blockedLanesLink(finding.about),
  ],
  'handler.unserved': ({ about, detail }) => [
    ['No worker runs ', h('b', null, about)],
    [`It has ${many(detail.jobs, 'pending job')}, and lost its last worker `, moment(detail.since), '. Start a process that has it, or retire it.'],
  ],
  'queue.old': ({ about, count, detail }, data) => [
    [h('b', null, about), ` is ${duration(detail.seconds)} behind`],
    `${share(count, about, data)} ${count === 1 ? 'is' : 'are'} overdue.`,
  ],
  'pause.more': ({ summary, detail }) => [summary, h('details', null, h('summary', null, 'Show them'), detail.pauses.map(scope).join(', '))],
  'pause.active': ({ detail }) => describePause(detail),
  'request.refused': refused,
  'refusals.burst': refused,
};

/**
 * Returns a finding's title, its help, and then its buttons.
 *
 * @type {(finding: Finding, data: Loaded) => unknown[]}
 */
export function describe(finding, data) {
  const [title, help, ...actions] = VIEWS[finding.kind]?.(finding, data) ?? plain(finding);
  const link = finding.link && h('a', { class: 'button', href: finding.link }, finding.kind === 'job.held' ? 'Decide' : 'View');
  return [title, help, ...actions, link];
}

/**
 * Whether the application has responded to the only event that fails. That does not show that it is down.
 *
 * @param {Finding} finding
 */
function isOneBadEvent({ detail }) {
  return detail.state === 'down' && detail.jobs === 1 && Boolean(detail.status);
}

/** @param {Finding} finding */
function handlerState(finding) {
  const { state, waiting: jobs } = finding.detail;
  if (isOneBadEvent(finding)) return [' keeps failing on 1 event', jobs > 0 && `, with ${many(jobs, 'event')} waiting`];
  return { down: ' is down', degraded: ' fails on many events' }[state] ?? ' is catching up';
}

/** @param {string} handler */
function blockedLanesLink(handler) {
  return h('a', { class: 'button', href: to('lanes', '', { handler, state: 'blocked' }) }, 'Blocked lanes');
}

/** @param {ActivePause} pause */
function describePause(pause) {
  return [
    [h('b', null, scope(pause)), ' is paused'],
    [`By ${pause.paused_by} `, moment(pause.paused_at), pauseEnd(pause), pause.reason && `: ${pause.reason}`],
    resumeButton(pause),
  ];
}

/**
 * A card for each pause, with its reason, its end and a button that resumes it.
 *
 * @param {ActivePause[]} pauses
 */
export function pauseCards(pauses) {
  const cards = pauses.map(describePause).map(([title, help, resume]) => item('warn', title, help, resume));
  return cards.length > 0 && h('ul', { class: 'troubles' }, cards);
}

/** @type {(finding: Finding) => unknown[]} */
function refused({ about, count, detail: { endpoints = [], older = 0 } }) {
  const named = endpoints.slice(0, NAMED).map((name, n) => [n > 0 && ', ', sourceLink(name)]);
  const where = endpoints.length > 0 && ['At ', named, endpoints.length > NAMED ? ' and others. ' : '. '];
  return [
    [h('b', null, about), `: ${many(count, 'request')} rejected${older > 0 ? ', and none accepted since' : ' in the last hour'}`],
    [
      where,
      'If they are genuine, fix the secret or the URL, and then release them.',
      older > 0 && prose(` Otherwise run \`hookgate refusals dismiss --source ${about}\`.`),
    ],
  ];
}

/**
 * Shows a finding in the API's words.
 *
 * @type {(finding: Finding) => unknown[]}
 */
function plain({ summary, advice }) {
  return [prose(summary), prose(advice)];
}

/** @type {(finding: {severity: string}) => string} */
export function tone({ severity }) {
  return { critical: 'bad', error: 'bad', notice: 'info', info: 'info' }[severity] ?? 'warn';
}

export function item(tone, title, help, ...buttons) {
  return h('li', { class: tone }, h('div', null, h('h2', null, title), h('p', null, help)), h('div', { class: 'row' }, buttons));
}

function replay(handler) {
  return (
    mayOperate() && h('a', { class: 'button primary', href: to('replays', '', { handler, state: 'dead', plan: 1 }) }, 'Replay…')
  );
}
