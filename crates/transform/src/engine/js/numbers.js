// Keeps the digits of numbers that a script does not touch.
//
// An integer beyond 2^53 becomes a BigInt, which keeps its digits by itself. Any other number that JavaScript would
// write differently, such as 1.10 or 1e400, is *odd*. It must stay a plain number, or `===`, `typeof` and `if` would go
// wrong. But a plain number does not tell where it came from. So the script runs a second time, with a marker in the
// place of each odd number. That run's result, the *twin*, only says how the numbers of the first result are spelled.

import { hasRounded, isWrapper, largeInteger, rejectIfInexact } from './arithmetic.js';
import { define } from './globals.js';
import { host, refuse } from './runtime.js';

const { parse, stringify, rawJSON, isRawJSON } = JSON;
// Converting a longer one would take too long.
const INTEGER = /^-?\d{1,1000}$/;

let isMarking = false;
/**
 * The odd numbers, for the parts of a result in which the twin differs. `places` has them by object and key. `values`
 * has those that no script is likely to make up, with `null` for a value that has two spellings.
 * @type {{ places: WeakMap<object, Map<string, string>>, values: Map<number, string | null>, texts: Set<string>, lengths: Set<number> } | undefined}
 */
let odd;
/**
 * What is beside them: the strings, and each plain number as its value, object and key in turn.
 * @type {{ strings: Set<string>, plain: unknown[] } | undefined}
 */
let seen;
/**
 * From the second run on: the values that don't tell their digits, each with the places where it is a plain number.
 * @type {Map<number, Map<unknown, Set<unknown>>> | undefined}
 */
let unclear;
/** Whether different decimals of the event have one value. */
let hasRivals = false;

export function installNumbers() {
  define(BigInt.prototype, {
    toJSON() {
      return rawJSON(String(this));
    },
    // A script that formats an amount does not expect a large one to be of another type.
    toFixed(digits = 0) {
      return String(this) + (0).toFixed(digits).slice(1);
    },
  });
  /** @type {(text: unknown, reviver?: (key: string, value: unknown, context: unknown) => unknown) => any} */
  const read = (text, reviver) => {
    const json = String(text);
    if (!host.hasOddNumber(json)) return parse(json, /** @type {any} */ (reviver));
    if (typeof reviver !== 'function') return parse(json, /** @type {any} */ (revive));
    /** @type {(this: object, key: string, value: unknown, context: { source: string }) => unknown} */
    const both = function (key, value, context) {
      return reviver.call(this, key, revive.call(this, key, value, context), context);
    };
    return parse(json, /** @type {any} */ (both));
  };
  /** @type {(value: unknown, replacer?: any, space?: string | number) => string | undefined} */
  const exact = (value, replacer, space) =>
    odd && !isMarking && !replacer ? stringify(value, speller(), space) : stringify(value, withBigInts(replacer), space);
  define(JSON, { parse: read, stringify: exact });
  return read;
}

/**
 * In V8, a replacer gets a BigInt itself, and not what our `toJSON` makes of it.
 * @param {any} replacer
 */
function withBigInts(replacer) {
  if (typeof replacer !== 'function') return replacer;
  /** @type {(this: any, key: string, value: unknown) => unknown} */
  return function (key, value) {
    const result = replacer.call(this, key, isRawJSON(value) && typeof this[key] === 'bigint' ? this[key] : value);
    return typeof result === 'bigint' ? rawJSON(String(result)) : result;
  };
}

export function resetNumbers() {
  isMarking = hasRivals = false;
  odd = seen = unclear = undefined;
}

export function startMarking() {
  isMarking = true;
  unclear = new Map();
  const decimals = new Map();
  for (const text of odd?.texts ?? []) {
    const value = Number(text);
    if (value !== 0 && Number.isFinite(value)) decimals.set(value, (decimals.get(value) ?? new Set()).add(significant(text)));
  }
  for (const [value, all] of decimals) {
    hasRivals ||= all.size > 1;
    if (all.size === 1 && all.has(significant(String(value)))) decimals.delete(value);
    else if (all.size > 1 || Number.isSafeInteger(value)) unclear.set(value, new Map());
  }
  const plain = decimals.size > 0 ? (seen?.plain ?? []) : [];
  for (let at = 0; at < plain.length; at += 3) {
    const value = Number(plain[at]);
    if (!decimals.has(value)) continue;
    hasRivals = true;
    const places = unclear.get(value) ?? new Map();
    unclear.set(value, places.set(plain[at + 1], (places.get(plain[at + 1]) ?? new Set()).add(plain[at + 2])));
  }
}

export function hasOddNumbers() {
  return odd !== undefined;
}

/**
 * @this {object}
 * @param {string} key
 * @param {unknown} value
 * @param {{ source?: string }} context
 */
function revive(key, value, context) {
  seen ??= { strings: new Set(), plain: [] };
  if (typeof value === 'string') seen.strings.add(value);
  if (typeof value !== 'number') return value;
  const text = context.source ?? String(value);
  const isWhole = Number.isSafeInteger(value);
  if (isBig(value, text)) return largeInteger(text);
  if (String(value) === text) {
    if (!isMarking) seen.plain.push(value, this, key);
    return value;
  }
  // A marker is truthy and equals nothing, so the twin could take another item, whose number differs from the right one only in later digits.
  if (isMarking && hasRivals && significant(text) === significant(String(value))) return value;
  // An id that a sender writes with `.0` must not be rounded either.
  const digits = text.replace(/\.0+$/, '');
  const id = isBig(value, digits) && significant(text) !== significant(String(value)) ? largeInteger(digits) : undefined;
  if (isMarking) return id ?? marker(value, text);
  odd ??= { places: new WeakMap(), values: new Map(), texts: new Set(), lengths: new Set() };
  odd.places.set(this, (odd.places.get(this) ?? new Map()).set(key, text));
  if (id) return id;
  odd.texts.add(text);
  odd.lengths.add(text.length);
  if (isWhole) return value;
  const other = odd.values.get(value);
  const isUnique = other === undefined || other === text;
  odd.values.set(value, isUnique ? text : null);
  return value;
}

/** @param {string} number */
function significant(number) {
  return number.replace(/e.*|[-.]/gi, '').match(/[1-9](.*[1-9])?/)?.[0] ?? '';
}

/** @type {(value: unknown, text: string) => boolean} */
function isBig(value, text) {
  return !Number.isSafeInteger(value) && INTEGER.test(text);
}

/**
 * Parses JSON that has no spellings to keep, but may have big integers.
 * @param {string} json
 */
export function parseIntegers(json) {
  /** @type {(key: string, value: unknown, context?: { source?: string }) => unknown} */
  const reviver = (_, value, { source = '' } = {}) => (isBig(value, source) ? largeInteger(source) : value);
  return parse(json, host.hasOddNumber(json) ? reviver : undefined);
}

/** @type {(original: object, copy: object) => void} */
export function copySpellings(original, copy) {
  const spellings = odd?.places.get(original);
  if (spellings) odd?.places.set(copy, spellings);
}

/** @param {object} value */
export function isMarker(value) {
  return Object.getPrototypeOf(value) === MARKER || isWrapper(value);
}

const MARKER = {
  value: 0,
  text: '0',
  /** @param {string} hint */
  [Symbol.toPrimitive](hint) {
    return hint === 'string' ? this.text : this.value;
  },
  /** @param {number} [radix] */
  toString(radix) {
    return radix === undefined ? this.text : this.value.toString(radix);
  },
  toJSON() {
    return rawJSON(this.text);
  },
};
for (const name of ['valueOf', 'toFixed', 'toPrecision', 'toExponential', 'toLocaleString']) {
  /** @type {(this: { value: any }, ...given: unknown[]) => unknown} */
  const method = function (...given) {
    return this.value[name](...given);
  };
  define(MARKER, { [name]: method });
}

/**
 * A marker is a function, so that a script which walks through all objects copies it as it copies a number.
 * @param {number} value
 * @param {string} text
 */
function marker(value, text) {
  return Object.setPrototypeOf(Object.assign(() => {}, { value, text }), MARKER);
}

/**
 * Writes a part of a result as JSON.
 * @param {unknown} root
 * @param {unknown} rootTwin The same part of the twin.
 * @param {boolean} [asText] Writes numbers as strings.
 * @returns {string | undefined}
 */
export function write(root, rootTwin, asText) {
  return odd || asText || hasRounded() ? stringify(root, speller(rootTwin, asText)) : stringify(root);
}

/**
 * A replacer for one call of `stringify`.
 * @param {unknown} [rootTwin]
 * @param {boolean} [asText]
 * @returns {(this: object, key: string, value: unknown) => unknown}
 */
function speller(rootTwin, asText) {
  const twins = new Map();
  return function (key, value) {
    const twin = twins.size === 0 ? rootTwin : twins.get(this)?.[key];
    if (typeof value === 'number') {
      const text = spelling(value, twin, this, key);
      if (!text) rejectIfInexact(value);
      return asText ? (text ?? String(value)) : text ? rawJSON(text) : value;
    }
    if (typeof value === 'string') return respelled(value, twin);
    if (asText && isRawJSON(value)) return value.rawJSON;
    if (isRawJSON(value)) {
      const text = odd?.places.get(this)?.get(key);
      return text?.startsWith(`${value.rawJSON}.`) && !Number.isSafeInteger(Number(text)) ? rawJSON(text) : value;
    }
    if (typeof value === 'object') twins.set(value, hasShape(value, twin) ? twin : undefined);
    return value;
  };
}

/** Lists of different lengths don't have the same items in the same places. @type {(value: unknown, twin: any) => boolean} */
function hasShape(value, twin) {
  return !Array.isArray(value) || value.length === twin?.length;
}

/**
 * How the event spelled a number of the result, if it is an odd one.
 * @param {number} value
 * @param {any} twin
 * @param {object} holder
 * @param {string} key
 */
function spelling(value, twin, holder, key) {
  const text = odd?.places.get(holder)?.get(key);
  const isInPlace = text && Object.is(Number(text), value);
  if (typeof twin === 'function' && Object.is(twin.value, value)) return String(twin.text);
  if (Object.is(twin, value) && (!hasRivals || unclear?.has(value))) {
    return hasRivals && isInPlace && significant(text) === significant(String(value)) ? text : undefined;
  }
  if (isInPlace) return text;
  const plainPlaces = unclear?.get(value);
  if (!plainPlaces) return odd?.values.get(value);
  if (plainPlaces.get(holder)?.has(key)) return undefined;
  return refuse(
    `the event has a number with more digits than ${value}, and nothing tells whether \`${key}\` is that one: ` +
      'leave it in its object, or test numbers with < and >',
  );
}

/**
 * A string of the result, with the numbers in it as the event spelled them.
 * @param {string} text
 * @param {unknown} twin
 */
export function respelled(text, twin) {
  if (!odd || typeof twin !== 'string' || twin === text || (seen?.strings.has(text) && seen.strings.has(twin))) return text;
  // The twin may have taken another branch. It counts only if it differs in nothing but the spellings of odd numbers.
  // 1.0 before a 0 looks like 1.00, so every reading is tried. A map also visits what is added meanwhile.
  const starts = new Map([['', [0, 0]]]);
  for (const [at, twinAt] of starts.values()) {
    let same = 0;
    while (at + same < text.length && text[at + same] === twin[twinAt + same]) same++;
    if (at + same === text.length && twinAt + same === twin.length) return twin;
    // Zeros behind a number can hide where the strings part.
    for (let back = 0; back <= same && (back === 0 || /[\d.e+-]/i.test(twin[twinAt + same - back])); back++) {
      for (const ends of endsOfNumber([text, at + same - back], [twin, twinAt + same - back])) starts.set(String(ends), ends);
    }
  }
  return text;
}

/**
 * For each odd number that begins at these places of two strings, where it ends in both.
 * @param {[string, number]} ours
 * @param {[string, number]} theirs
 */
function endsOfNumber([text, at], [twin, twinAt]) {
  return [...(odd?.lengths ?? [])].flatMap(length => {
    const piece = twin.slice(twinAt, twinAt + length);
    if (!odd?.texts.has(piece)) return [];
    // A number that is too large is `Infinity` in a template, and `null` in JSON.
    const found = [String(Number(piece)), stringify(Number(piece))].find(form => text.startsWith(form, at));
    if (found === undefined || (seen?.strings.has(found) && seen.strings.has(piece))) return [];
    return [[at + found.length, twinAt + piece.length]];
  });
}
