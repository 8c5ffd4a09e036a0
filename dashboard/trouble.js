// Shows the problems that need an operator, each with its cause and a button to resolve it.
import { act } from './act.js';
import { mayOperate } from './api.js';
import { callNow, parts, why } from './breaker.js';
import { h } from './dom.js';
import { many, moment } from './format.js';
import { resumeAll } from './lane.js';
import { to } from './route.js';

/**
 * @typedef {{kind: string, severity: string, about: string, count: number, summary: string, advice: string,
 *   detail: Record<string, any>, error?: string}} Finding
 * @typedef {{breakers: {name: string, holder?: string | false}[]}} Loaded
 */

/**
 * Renders the findings of `GET /attention`. The API decides what is a problem. This module only adds buttons.
 *
 * @param {Loaded & {findings: Finding[]}} data
 * @returns {HTMLElement[]}
 */
export function troubles(data) {
  return data.findings.map((finding) => item(tone(finding), ...(viewOf(finding)?.(finding, data) ?? plain(finding))));
}

/**
 * The title, help and buttons for each kind of finding. Other kinds are shown in the API's words.
 *
 * @type {Record<string, (finding: Finding, data: Loaded) => unknown[] | undefined>}
 */
const VIEWS = {
  'job.dead': ({ about, count }) => [
    [h('b', null, about), ` has ${many(count, 'dead job')}`],
    'They run again only when you replay them.',
    look(to('deliveries', '', { state: 'dead' })),
    replay(about),
  ],
  'compensation.dead': (finding) => [...plain(finding), look(to('deliveries', '', { source: '@outbox', state: 'dead' }))],
  'lane.halted': ({ about, count, detail }) => [
    [h('b', null, about), ` has ${many(count, 'halted lane')}`],
    `${many(detail.jobs, 'job')} waiting behind a failure.`,
    look(to('lanes', '', { state: 'halted', handler: about })),
    resumeAll(about, 'Resume all…'),
  ],
  'lane.paused': (finding) => [...plain(finding), look(to('lanes', '', { state: 'paused', handler: finding.about }))],
  'job.retrying': ({ about, count, detail, error }) => [
    [
      h('b', null, about),
      ` ${detail.failing > 0 ? 'keeps failing' : 'failed'} on ${many(count, 'event')}`,
      error && `: ${brief(error)}`,
    ],
    'They are tried again by themselves.',
    look(to('deliveries', '', { state: 'retrying' })),
  ],
  'job.held': ({ about, count }) => [
    [h('b', null, about), ` has ${many(count, 'held job')}`],
    count === 1 ? 'It waits until a person approves it.' : 'They wait until a person approves them.',
    h('a', { class: 'button primary', href: to('held') }, 'Decide'),
  ],
  'destination.open': ({ about }, { breakers }) => {
    const breaker = breakers.find(({ name }) => name === about);
    if (!breaker) return undefined;
    const state = breaker.holder ? ' is not called, and its events wait' : ' keeps failing, and its events wait';
    return [[h('b', null, parts(about).forward ?? about), state], why(breaker), callNow(breaker)];
  },
  'handler.unserved': ({ about, detail }) => [
    ['No worker runs ', h('b', null, about)],
    [`${many(detail.jobs, 'job')} waiting, since `, moment(detail.since), '. Start a process that has it, or retire it.'],
    look(to('handlers')),
  ],
  'queue.old': (finding) => [...plain(finding), look(to('handlers'))],
  'pause.active': ({ detail: pause }) => [
    [h('b', null, scope(pause)), ' is paused'],
    [`By ${pause.paused_by} `, moment(pause.paused_at), pause.reason && `: ${pause.reason}`],
    act('Resume', { path: 'resume', body: asked(pause), done: `${scope(pause)} runs again` }),
  ],
  'intake.waiting': (finding) => [...plain(finding), look(to('intake'))],
  'intake.set_aside': (finding) => [...plain(finding), look(to('intake'))],
  'request.refused': refused,
  'refusals.burst': refused,
  'delivery.parked': (finding) => [...plain(finding), look(to('deliveries', '', { source: finding.about, state: 'conflict' }))],
};

/** @type {(finding: Finding) => (typeof VIEWS)[string] | undefined} */
function viewOf({ kind }) {
  return /^(repair|endpoint)\./.test(kind) ? (finding) => [...plain(finding), look(to('sources', finding.about))] : VIEWS[kind];
}

/** @type {(finding: Finding) => unknown[]} */
function refused({ about, count }) {
  return [
    [h('b', null, about), `: ${many(count, 'request')} refused in the last hour`],
    'If they are real, the secret or the URL is wrong.',
    look(to('refused'), 'See why'),
  ];
}

/**
 * Shows a finding in the API's words, with commands as code.
 *
 * @type {(finding: Finding) => unknown[]}
 */
function plain({ summary, advice }) {
  return [summary, withCode(advice)];
}

/** @type {(text: string) => unknown[]} */
export function withCode(text) {
  return text.split('`').map((part, n) => (n % 2 ? h('code', null, part) : part));
}

/** @type {(finding: Finding) => string} */
function tone({ severity }) {
  return { critical: 'bad', error: 'bad', info: 'good' }[severity] ?? 'warn';
}

/** @type {(href: string, words?: string) => HTMLElement} */
function look(href, words = 'Look') {
  return h('a', { class: 'button', href }, words);
}

/** Shortens an error: removes the prefix "the destination answered", and truncates the rest. */
function brief(error) {
  const text = error.replace('the destination answered ', '');
  return text.length > 160 ? `${text.slice(0, 160)}…` : text;
}

export function item(tone, title, help, ...buttons) {
  return h('li', { class: tone }, h('div', null, h('h2', null, title), h('p', null, help)), h('div', { class: 'row' }, buttons));
}

function replay(handler) {
  return (
    mayOperate() && h('a', { class: 'button primary', href: to('replays', '', { handler, state: 'dead', plan: 1 }) }, 'Replay…')
  );
}

/** A pause's scope in words. */
export function scope({ scope: kind, source, handler }) {
  return { all: 'Everything', source, handler }[kind] ?? `${handler} on ${source}`;
}

/** Converts a pause's scope to the API's request format. */
export function asked({ scope: kind, source, handler }) {
  return kind === 'all' ? { all: true } : { source: source ?? undefined, handler: handler ?? undefined };
}
