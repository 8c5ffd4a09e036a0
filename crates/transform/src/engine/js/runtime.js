// What the other modules share: the host, loading on demand, and refusals.

import { freezeFrom } from './freeze.js';

/** @type {import('./host').Host} */
export let host;
let isFrozen = false;
const loaded = new Map();
/** @type {Error | undefined} */
let refusal;

/**
 * @param {import('./host').Host} given
 * @param {boolean} isShared
 */
export function installRuntime(given, isShared) {
  host = given;
  isFrozen = isShared;
}

/**
 * The exports of a module that most scripts do not need.
 * @template {keyof import('./host').Modules} Name
 * @param {Name} name
 * @returns {import('./host').Modules[Name]}
 */
export function need(name) {
  if (!loaded.has(name)) {
    const exports = host.load(name);
    if (isFrozen) freezeFrom(Object.values(exports));
    loaded.set(name, exports);
  }
  return loaded.get(name);
}

/**
 * Fails the run, even if the script catches the error. In V8 there would be none, so its `catch` is not meant for it.
 * @param {string} message
 * @returns {never}
 */
export function refuse(message) {
  throw (refusal ??= new Error(message));
}

const LACKING = /^(Intl|WeakRef|FinalizationRegistry|SharedArrayBuffer|Atomics|WebAssembly) is not defined|bigint (to number|argument|operands)/i;
const FROZEN = /read-only|not extensible|not configurable|could not delete/;

/**
 * As `Error.prepareStackTrace`, this sees each error before a `catch` does. One that V8 would not throw ends the run.
 * @type {(error: unknown, frames: NodeJS.CallSite[]) => string}
 */
export function noteError(error, frames) {
  const isOfEngine = error instanceof ReferenceError || error instanceof TypeError;
  if (isOfEngine && (LACKING.test(error.message) || (isFrozen && FROZEN.test(error.message)))) refusal ??= error;
  return frames.map(it => `    at (${it.getFileName()}:${it.getLineNumber()}:${it.getColumnNumber()})\n`).join('');
}

export function repeatRefusal() {
  if (refusal) throw refusal;
}

export function forgetRefusal() {
  refusal = undefined;
}

/**
 * Refuses every locale but American English, and every option that is not listed. Returns the options.
 * @param {string} method
 * @param {unknown} locales
 * @param {Record<string, any> | undefined} options
 * @param {Record<string, RegExp>} known The values of each option that work.
 * @param {string} advice
 */
export function withoutIntl(method, locales, options, known, advice) {
  const locale = String([locales].flat()[0] ?? 'en');
  const given = Object.entries(options ?? {}).filter(([, value]) => value !== undefined);
  const option = given.find(([name, value]) => !known[name]?.test(String(value)));
  const what = /^en(-US)?$/i.test(locale) ? option && `this \`${option[0]}\`` : `the locale ${locale}`;
  if (what) refuse(`${method} needs Intl for ${what}, and a script has no Intl: ${advice}`);
  return options ?? {};
}
