// `localeCompare`, after the Unicode Collation Algorithm: https://www.unicode.org/reports/tr10/
//
// The order is V8's for Latin and Cyrillic letters and common punctuation. Other characters are ordered by code point:
// symbols before the digits, and letters last.

import { withoutIntl } from './runtime.js';

const ORDER =
  '\t\n\v\f\r _-‐‒–—―,、;:!¡?¿.。·\'‹›"«»()[]{}‖§¶@*/\\&#%‰†‡•′`^°©®+±÷×<=>¬|¦~−⁄¤¢$£¥€₹' +
  '0123456789abcdefghiıjklmnŋopqĸrstŧuvwxyzþαβγδεζηθικλμνξοπρστυφχψωабвгдђеєжзѕиійјклљмнњопрстћуфхцчџшщъыьэюя';
const LAST_SYMBOL = ORDER.indexOf('⁄');
const ACCENTS = '\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304\u0335';
/** Characters that sort like an accented form of others, although Unicode does not decompose them. @type {Record<string, string>} */
const EXPANSIONS = {
  ß: 's\u036fs', æ: 'a\u036fe', œ: 'o\u036fe', ø: 'o\u0338', ł: 'l\u0335', đ: 'd\u0335', ð: 'd\u036f', ħ: 'h\u0335',
  ς: 'σ', ґ: 'г\u036f', й: 'й',
  '‘': "'\u036d", '’': "'\u036e", '‚': "'\u036f", '“': '"\u036d', '”': '"\u036e', '„': '"\u036f',
};
const ACCENT = /[\u0300-\u036f]|\u3099|\u309a/;
const IGNORED = /[\p{Default_Ignorable_Code_Point}\p{Cc}]/u;
/** Languages that sort as English does. */
const DEFAULT_ORDER = /^(af|ca|de|en|fr(?!-CA)|ga|id|it|ms|nl|pt|sw)(-[a-z]{2})?$/i;
/** Languages that sort at least the letters from A to Z as English does. */
const DEFAULT_ASCII_ORDER = /^(ar|bg|el|es|fi|fr|he|hi|is|ja|ko|pl|ro|ru|sl|sv|uk|vi|zh)(-[a-z]{2})?$/i;
const OPTIONS = {
  numeric: /^(true|false)$/,
  sensitivity: /^(base|accent|case|variant)$/,
  caseFirst: /^(upper|lower|false)$/,
  ignorePunctuation: /^false$/,
  usage: /^sort$/,
};
/** The keys that each `sensitivity` compares. @type {Record<string, number[]>} */
const LEVELS = { base: [0], accent: [0, 1], case: [0, 2], variant: [0, 1, 2] };
const ADVICE = 'leave it out, or compare with < and >';

/** @param {string} character In lower case, and without accents. */
function weight(character) {
  const place = ORDER.indexOf(character);
  if (place >= 0) return String.fromCharCode(2 * place);
  if (IGNORED.test(character)) return '';
  const after = /[\p{L}\p{M}\p{N}]/u.test(character) ? ORDER.length : LAST_SYMBOL;
  return String.fromCharCode(2 * after + 1) + character;
}

/**
 * A text for each level of the comparison: letters, accents and case.
 * @param {string} text
 * @param {boolean} isNumeric
 * @param {boolean} isUpperFirst
 */
function keys(text, isNumeric, isUpperFirst) {
  let [letters, accents, cases] = ['', '', ''];
  for (const unit of isNumeric ? (text.match(/\d+|./gsu) ?? []) : text) {
    const lower = unit.toLowerCase();
    const digits = isNumeric && /\d/.test(unit) ? String(BigInt(unit)) : '';
    const parts = digits ? '0' : (EXPANSIONS[lower] ?? unit.normalize('NFKD').toLowerCase());
    for (const part of parts) {
      if (ACCENT.test(part)) {
        accents += ACCENTS.includes(part) ? String.fromCharCode(1 + ACCENTS.indexOf(part)) : part;
        continue;
      }
      const letter = weight(part);
      if (!letter) continue;
      letters += letter + (digits && String.fromCharCode(digits.length) + digits);
      accents += '\0';
      cases += (lower !== unit) === isUpperFirst ? '0' : '1';
    }
  }
  return [letters, accents, cases];
}

/** @type {(locales: unknown, text: string) => boolean} */
function hasDefaultOrder(locales, text) {
  const locale = String([locales].flat()[0] ?? 'en');
  return DEFAULT_ORDER.test(locale) || (DEFAULT_ASCII_ORDER.test(locale) && !/(?![A-Za-z])\p{L}/u.test(text.normalize()));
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
  const locale = hasDefaultOrder(locales, first + second) ? 'en' : locales;
  const { numeric, caseFirst, sensitivity = 'variant' } = withoutIntl('localeCompare', locale, options, OPTIONS, ADVICE);
  const [ours, theirs] = [first, second].map(text => keys(text.normalize(), Boolean(numeric), caseFirst === 'upper'));
  const level = LEVELS[sensitivity].find(at => ours[at] !== theirs[at]);
  if (level === undefined) return 0;
  return ours[level] < theirs[level] ? -1 : 1;
}
