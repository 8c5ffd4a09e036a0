// The `toLocale…` methods, as V8 has them for American English in UTC. All else is refused.

import { refuse, withoutIntl } from './runtime.js';

const OF_DATES = { timeZone: /^(Etc\/)?(UTC|GMT)$/i, hour12: /^true$/ };
/** Locales that write numbers as American English does. */
const SAME_NUMBERS = /^(en-(AU|CA|GB|IE|NZ)|ja(-JP)?|ko(-KR)?|zh(-CN)?)$/i;
const DIGITS = /^(1?\d|20)$/;
const OF_NUMBERS = { minimumFractionDigits: DIGITS, maximumFractionDigits: DIGITS, useGrouping: /^(true|false)$/ };

/** @typedef {(self: any, method: string, locales?: unknown, options?: Record<string, any>) => string} Method */

/** @type {Method} */
export function number(self, method, locales, options) {
  const locale = SAME_NUMBERS.test(String(locales)) ? 'en' : locales;
  const chosen = withoutIntl(method, locale, options, OF_NUMBERS, 'use toFixed, and add the unit yourself');
  const least = Number(chosen.minimumFractionDigits ?? 0);
  const most = Number(chosen.maximumFractionDigits ?? Math.max(least, 3));
  if (most < least) throw new RangeError('maximumFractionDigits value is out of range.');
  const value = self.valueOf();
  if (typeof value === 'number' && !Number.isFinite(value)) return String(value).replace('Infinity', '∞');
  // Unlike `toFixed`, this rounds the number as it is written: 1.005 becomes 1.01.
  const [, whole, fraction = '', exponent = '0'] = /(\d+)(?:\.(\d+))?(?:e(.+))?/.exec(String(value)) ?? [];
  const shift = Number(exponent) - fraction.length + most;
  const [exact, scale] = [BigInt(whole + fraction), 10n ** BigInt(Math.abs(shift))];
  const digits = String(shift < 0 ? (exact + scale / 2n) / scale : exact * scale).padStart(most + 1, '0');
  const before = digits.slice(0, digits.length - most);
  const after = digits.slice(before.length).replace(/0+$/, '').padEnd(least, '0');
  const grouped = chosen.useGrouping === false ? before : before.replace(/\B(?=(\d{3})+$)/g, ',');
  return (value < 0 || Object.is(value, -0) ? '-' : '') + grouped + (after && `.${after}`);
}

/** @type {Method} */
export function date(self, method, locales, options) {
  if (Number.isNaN(self.getTime())) return 'Invalid Date';
  const spellsOutDefaults = method === 'toLocaleDateString' && options?.year && options.month && options.day;
  const known = spellsOutDefaults ? { ...OF_DATES, year: /^numeric$/, month: /^numeric$/, day: /^numeric$/ } : OF_DATES;
  withoutIntl(method, locales, options, known, 'use toISOString, or getUTCDate and the like');
  const [year, hour] = [self.getUTCFullYear(), self.getUTCHours()];
  const day = `${self.getUTCMonth() + 1}/${self.getUTCDate()}/${year > 0 ? year : 1 - year}`;
  const time = `${hour % 12 || 12}${self.toUTCString().slice(-10, -4)} ${hour < 12 ? 'AM' : 'PM'}`;
  return method === 'toLocaleDateString' ? day : method === 'toLocaleTimeString' ? time : `${day}, ${time}`;
}

/** @type {Method} */
export function list(self, method, locales, options) {
  return Array.from(self, (/** @type {any} */ item) => item?.[method](locales, options) ?? '').join(',');
}

/** @type {Method} */
export function letters(self, method, locales) {
  const plain = method === 'toLocaleUpperCase' ? 'toUpperCase' : 'toLowerCase';
  // Only these languages have rules of their own: https://github.com/v8/v8/blob/main/src/objects/intl-objects.cc
  if (/^(az|el|lt|tr)\b/i.test(String(locales))) {
    refuse(`${method} needs Intl for the locale ${locales}, and a script has no Intl: use ${plain}`);
  }
  return String(self)[plain]();
}
