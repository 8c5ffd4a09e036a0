// Replaces whatever would make one run differ from the next, or one machine from another, and adds `console`.

const NativeDate = Date;
const { parse, UTC } = Date;
const { stringify } = JSON;

/** @param {import('./host').Host} host */
export function installGlobals(host) {
  fixClock(host);
  fixTimeZone();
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
  const iso = /^(?:[+-]\d\d)?\d{4}(?:-\d\d){0,2}(?:(T[\d:.,]+)(Z|[+-][\d:]+)?)?$/.exec(text);
  if (iso) return parse(iso[1] && !iso[2] ? `${text}Z` : text);
  // Of two zones, the engine takes the last.
  return parse(`UTC ${text}`);
}

/** @param {import('./host').Host} host */
function fixClock(host) {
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
  delete methods.getYear;
  delete methods.setYear;

  /** @param {Date} date */
  const day = date => date.toUTCString().replace(/^(\w+), (\d+) (\w+) (\S+) .*/, '$1 $3 $2 $4');
  /** @param {Date} date */
  const time = date => `${date.toUTCString().slice(-12)}+0000`;
  /** @param {Date} date */
  const localDay = date => `${date.getUTCMonth() + 1}/${date.getUTCDate()}/${date.getUTCFullYear()}`;
  /** @param {Date} date */
  const localTime = date =>
    `${date.getUTCHours() % 12 || 12}${date.toUTCString().slice(-10, -4)} ${date.getUTCHours() < 12 ? 'AM' : 'PM'}`;
  /** @param {(date: Date) => string} format */
  const method = format =>
    /** @this {Date} */
    function () {
      return Number.isNaN(this.getTime()) ? 'Invalid Date' : format(this);
    };
  define(methods, {
    getTimezoneOffset: () => 0,
    toString: method(date => `${day(date)} ${time(date)}`),
    toDateString: method(day),
    toTimeString: method(time),
    toLocaleString: method(date => `${localDay(date)}, ${localTime(date)}`),
    toLocaleDateString: method(localDay),
    toLocaleTimeString: method(localTime),
  });
}
