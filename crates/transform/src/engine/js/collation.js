// `localeCompare`, as V8 has it for ASCII and its letters with accents: https://www.unicode.org/reports/tr10/

import { refuse, withoutIntl } from './runtime.js';

const ORDER = '\t\n\v\f\r _-,;:!?.\'"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz';
const ACCENTS = '\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0327\u0328\u0304';
const OPTIONS = { numeric: /^(true|false)$/, sensitivity: /^(base|accent|variant)$/ };
const ADVICE = 'compare with < and >';

/**
 * A text for each level of the comparison: letters, accents and case.
 * @param {string} text
 * @param {boolean} isNumeric
 */
function keys(text, isNumeric) {
  let [letters, accents, cases] = ['', '', ''];
  for (const unit of isNumeric ? (text.match(/\d+|./gs) ?? []) : text) {
    if (ACCENTS.includes(unit)) {
      accents += String.fromCharCode(1 + ACCENTS.indexOf(unit));
      continue;
    }
    const lower = unit.toLowerCase();
    const digits = isNumeric && /\d/.test(unit) ? String(BigInt(unit)) : '';
    const place = ORDER.indexOf(digits ? '0' : lower);
    if (place < 0) refuse(`localeCompare needs Intl for a character of this text, and a script has no Intl: ${ADVICE}`);
    letters += String.fromCharCode(place) + (digits && String.fromCharCode(digits.length) + digits);
    accents += '\0';
    cases += lower === unit ? '0' : '1';
  }
  return [letters, accents, cases];
}

/** @type {(first: string, second: string, locales?: unknown, options?: Record<string, any>) => number} */
export function compare(first, second, locales, options) {
  if (first === second) return 0;
  const isPlain = locales === undefined && options === undefined;
  // In ASCII, the first difference decides unless it is one of case.
  if (isPlain && /^[ -~]*$/.test(first + second)) {
    let at = 0;
    while (first[at] === second[at]) at++;
    const order = ORDER.indexOf(first[at]?.toLowerCase() ?? '') - ORDER.indexOf(second[at]?.toLowerCase() ?? '');
    if (order !== 0) return Math.sign(order);
  }
  const { numeric, sensitivity } = withoutIntl('localeCompare', locales, options, OPTIONS, ADVICE);
  const [ours, theirs] = [first, second].map(text => keys(text.normalize('NFD'), Boolean(numeric)));
  const levels = sensitivity === 'base' ? 1 : sensitivity === 'accent' ? 2 : 3;
  const level = ours.slice(0, levels).findIndex((key, at) => key !== theirs[at]);
  return level < 0 ? 0 : ours[level] < theirs[level] ? -1 : 1;
}
