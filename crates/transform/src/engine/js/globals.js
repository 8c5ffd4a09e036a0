// Replaces whatever would make one run differ from the next, or one machine from another, or this engine from V8.
// Adds `console` and the small globals of the web.

import { host, need, refuse } from './runtime.js';

const NativeDate = Date;
const { parse, UTC } = Date;
const { stringify } = JSON;

export function installGlobals() {
  fixClock();
  fixTimeZone();
  fixLocale();
  fixSorting();
  addWebGlobals();
  refuseLastMatch();
  define(Math, { random: host.random });
  /** @param {unknown[]} values */
  const log = (...values) => {
    if (host.isLogging()) host.log(values.map(shown).join(' ').toWellFormed());
  };
  define(globalThis, { console: { log, info: log, warn: log, error: log, debug: log } });
  // With these, a script could watch the garbage collector, or wait.
  for (const name of ['WeakRef', 'FinalizationRegistry', 'SharedArrayBuffer', 'Atomics']) {
    Reflect.deleteProperty(globalThis, name);
  }
}

/**
 * Sets properties as the engine does, so that loops do not list them.
 * @param {object} target
 * @param {Record<string, unknown>} values
 */
export function define(target, values) {
  for (const [name, value] of Object.entries(values)) {
    Object.defineProperty(target, name, { value, writable: true, configurable: true, enumerable: false });
  }
}

/** @param {unknown} value */
function shown(value) {
  if (typeof value !== 'object' || value instanceof Error || value instanceof RegExp) return String(value);
  try {
    return stringify(value instanceof Map || value instanceof Set ? [...value] : value);
  } catch {
    return String(value);
  }
}

/**
 * Reads a date, in UTC unless it names a zone.
 * @param {unknown} date
 */
function parseInUtc(date) {
  const text = String(date);
  const isUsual = /^\d{4}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])T([01]\d|2[0-3])(:[0-5]\d){2}(\.\d{3})?Z$/.test(text);
  return isUsual ? parse(text) : need('dates').parse(text);
}

function fixClock() {
  /** @param {any[]} parts */
  function Date(...parts) {
    if (!new.target) return new NativeDate(host.now()).toString();
    let time = parts.length === 0 ? host.now() : parts.length === 1 ? parts[0] : Reflect.apply(UTC, undefined, parts);
    if (typeof time === 'object' && time !== null) time = time.valueOf();
    if (typeof time === 'string' || (typeof time === 'object' && time !== null)) time = parseInUtc(time);
    return Reflect.construct(NativeDate, [time], new.target);
  }
  Date.prototype = NativeDate.prototype;
  define(Date, { now: host.now, parse: parseInUtc, UTC });
  define(NativeDate.prototype, { constructor: Date });
  const performance = Object.defineProperty({ now: () => 0 }, 'timeOrigin', { get: host.now });
  define(globalThis, { Date, performance });
}

function fixTimeZone() {
  /** @type {any} */
  const methods = NativeDate.prototype;
  for (const name of Object.getOwnPropertyNames(methods)) {
    if (/^[gs]etUTC/.test(name)) methods[name.replace('UTC', '')] = methods[name];
  }
  define(methods, {
    getYear: () => refuse('a script has no getYear: use getFullYear'),
    setYear: () => refuse('a script has no setYear: use setFullYear'),
  });

  /** @param {Date} date */
  const day = date => date.toUTCString().replace(/^(\w+), (\d+) (\w+) (\S+) .*/, '$1 $3 $2 $4');
  /** @param {Date} date */
  const time = date => `${date.toUTCString().slice(-12)}+0000 (Coordinated Universal Time)`;
  /** @param {(date: Date) => string} format */
  const method = format =>
    /** @this {Date} */
    function () {
      return Number.isNaN(this.getTime()) ? 'Invalid Date' : format(this);
    };
  define(methods, {
    /** @this {Date} */
    getTimezoneOffset() {
      return Number.isNaN(this.getTime()) ? NaN : 0;
    },
    toString: method(date => `${day(date)} ${time(date)}`),
    toDateString: method(day),
    toTimeString: method(time),
  });
}

/** The engine's own methods ignore the locale and the options. */
function fixLocale() {
  /** @type {[keyof typeof import('./locale.js'), { prototype: object }[], string[]][]} */
  const all = [
    ['number', [Number, BigInt], ['toLocaleString']],
    ['list', [Array, Object.getPrototypeOf(Uint8Array)], ['toLocaleString']],
    ['date', [NativeDate], ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']],
    ['letters', [String], ['toLocaleLowerCase', 'toLocaleUpperCase']],
  ];
  for (const [kind, classes, names] of all) {
    for (const name of names) {
      /** @type {(this: unknown, locales?: unknown, options?: object) => string} */
      const method = function (locales, options) {
        return need('locale')[kind](this, name, locales, options);
      };
      for (const { prototype } of classes) define(prototype, { [name]: method });
    }
  }
  /** @type {(this: unknown, other: unknown, locales?: unknown, options?: object) => number} */
  const localeCompare = function (other, locales, options) {
    return need('collation').compare(`${this}`, `${other}`, locales, options);
  };
  define(String.prototype, { localeCompare });
}

/**
 * V8 asks only whether a later item belongs before an earlier one, which decides what `a > b ? 1 : -1` does with equal
 * items: https://v8.dev/blog/array-sort
 */
function fixSorting() {
  /** @type {any} */
  const { sort, toSorted } = Array.prototype;
  /** @type {(items: unknown[], compare: (a: unknown, b: unknown) => number) => unknown[]} */
  const sorted = (items, compare) => {
    let [hasMoved, hasNoOrder] = [false, false];
    /** @type {(a: number, b: number) => number} */
    const byPlace = (a, b) => {
      const order = a > b ? compare(items[a], items[b]) : compare(items[b], items[a]);
      if (order < 0) hasMoved = true;
      else if (Number.isNaN(order)) hasNoOrder = true;
      return order < 0 === a > b ? -1 : 1;
    };
    const places = sort.call([...items.keys()], byPlace);
    if (hasMoved && hasNoOrder) refuse('the function for `sort` gave NaN for some items, so V8 may sort otherwise: give those a value');
    return places.map((/** @type {number} */ at) => items[at]);
  };
  for (const [name, native] of Object.entries({ sort, toSorted })) {
    /** @type {(this: unknown, compare?: (a: unknown, b: unknown) => number) => unknown} */
    const method = function (compare) {
      if (typeof compare !== 'function' || !Array.isArray(this)) return native.call(this, compare);
      // This only moves `undefined` and holes to the end.
      const all = native.call(this, () => 0);
      sorted(all.filter((/** @type {unknown} */ it) => it !== undefined), compare).forEach((it, at) => (all[at] = it));
      return all;
    };
    define(Array.prototype, { [name]: method });
  }
}

function addWebGlobals() {
  /** @type {Record<string, keyof import('./host').Modules>} */
  const homes = {
    TextEncoder: 'encoding',
    TextDecoder: 'encoding',
    URL: 'url',
    URLSearchParams: 'url',
    structuredClone: 'clone',
  };
  for (const [name, home] of Object.entries(homes)) {
    Object.defineProperty(globalThis, name, {
      get: () => Reflect.get(need(home), name),
      set(own) {
        define(globalThis, { [name]: own });
      },
      configurable: true,
    });
  }
}

/** V8 keeps the last match in `RegExp.$1` and the like. Here they would be `undefined`. */
function refuseLastMatch() {
  const get = () => refuse('a script has no RegExp.$1 and the like: use what `match` or `exec` returns');
  const short = [..."123456789_&+`'"].map(sign => `$${sign}`);
  for (const name of [...short, 'input', 'lastMatch', 'lastParen', 'leftContext', 'rightContext']) {
    Object.defineProperty(RegExp, name, { get, configurable: true });
  }
}
