// Lets a script calculate with a large integer, as in `nanoseconds / 1e6`, although a BigInt can't be mixed with a number.
//
// If a script fails for that reason, it runs again with a wrapper in place of each BigInt. A wrapper is rounded only when it
// is used as a number. Equality, strings and JSON keep all digits, so the other ids in the event are not affected.

import { host, refuse } from './runtime.js';

const { rawJSON } = JSON;
const ADVICE = 'write 1n in place of 1, or Number(value) where rounding does no harm';
/** Matches the code before a position in the right operand of `%` or a bitwise operator. These need the last digits. */
const INTEGER_OPERATOR = /(%|\^|<<|>>|[^&]&|[^|]\|)=?\s*[\w$.([]*$/;
/** How many bytes of code are searched for that operator. */
const MAX_OPERAND_LENGTH = 80;
/** A wrapper is never equal to a large BigInt that the script creates itself. */
const OWN_BIGINT = /\d[\d_]{15}n\b|\bBigInt\(/;

let program = '';
/** For each position in the program that was checked, whether it belongs to an integer operator. @type {Map<string, boolean>} */
const integerOperators = new Map();
/** Equal integers share a wrapper, so that `===` works. `undefined` in the first run. @type {Map<bigint, object> | undefined} */
let wrappers;
/** The integer that each number was converted from. @type {Map<number, bigint>} */
const converted = new Map();
/** The positions at which `+` has turned out to add numbers instead of joining strings. @type {Set<string>} */
const additions = new Set();
let lastPosition = '';
let hasLostDigits = false;

/** @param {string} code */
export function installArithmetic(code) {
  program = code;
}

export function resetArithmetic() {
  if (!wrappers) return;
  wrappers = undefined;
  hasLostDigits = false;
  lastPosition = '';
  converted.clear();
  additions.clear();
}

/** Prepares another run after a BigInt was mixed with a number. Returns false if that run would fail too. */
export function allowMoreRounding() {
  if (OWN_BIGINT.test(program) || additions.has(lastPosition)) return false;
  if (wrappers) additions.add(lastPosition);
  wrappers ??= new Map();
  return true;
}

/**
 * The value that a script gets for an integer beyond 2^53.
 * @param {string} digits
 */
export function largeInteger(digits) {
  const exact = BigInt(digits);
  if (!wrappers) return exact;
  if (!wrappers.has(exact)) {
    // It is a function, so that a script which walks through all objects treats it as a single value.
    const wrapper = Object.assign(() => {}, { exact });
    wrappers.set(exact, Object.setPrototypeOf(wrapper, WRAPPER));
  }
  return wrappers.get(exact);
}

/** @param {object} value */
export function isWrapper(value) {
  return Object.getPrototypeOf(value) === WRAPPER;
}

export function hasRounded() {
  return hasLostDigits;
}

/**
 * Fails if a calculated number, such as `id + 1`, is so large that it would be sent with wrong digits.
 * @param {number} value
 */
export function rejectIfInexact(value) {
  if (hasLostDigits && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
    refuse(`the result has a large integer whose last digits were lost in a calculation: ${ADVICE}`);
  }
}

const WRAPPER = Object.freeze({
  exact: 0n,
  /** @param {string} hint */
  [Symbol.toPrimitive](hint) {
    if (hint === 'string') return this.exact;
    lastPosition = /<script>:(\d+:\d+)/.exec(new Error().stack ?? '')?.[1] ?? '';
    const isNumeric = hint === 'number' || additions.has(lastPosition);
    return isNumeric ? toNumber(this.exact) : this.exact;
  },
  /** @type {(this: { exact: bigint }, radix?: number) => string} */
  toString(radix) {
    return this.exact.toString(radix);
  },
  /** @type {(this: { exact: bigint }, locales?: string, options?: object) => string} */
  toLocaleString(locales, options) {
    return this.exact.toLocaleString(locales, options);
  },
  toFixed(digits = 0) {
    return String(this.exact) + (0).toFixed(digits).slice(1);
  },
  toJSON() {
    return rawJSON(String(this.exact));
  },
});
for (const name of Reflect.ownKeys(WRAPPER)) Object.freeze(Reflect.get(WRAPPER, name));

/** @param {bigint} exact */
function toNumber(exact) {
  const value = Number(exact);
  const isInexact = !Number.isFinite(value) || BigInt(value) !== exact;
  if (isInexact && isIntegerOperator(lastPosition)) return exact;

  if ((converted.get(value) ?? exact) !== exact) refuse(`rounding would make two integers of this event equal: ${ADVICE}`);
  converted.set(value, exact);
  hasLostDigits ||= isInexact && String(value) !== String(exact);
  return value;
}

/** @param {string} position A line and a column in bytes. For an operator, the engine reports one in its right operand. */
function isIntegerOperator(position) {
  if (!integerOperators.has(position)) {
    const [line, column] = position.split(':').map(Number);
    const lines = program.split('\n');
    const before = host.encode(lines[line - 1] ?? '').subarray(0, column - 1);
    const code = (lines[line - 2] ?? '') + String.fromCharCode(...before.subarray(-MAX_OPERAND_LENGTH));
    integerOperators.set(position, INTEGER_OPERATOR.test(code.slice(-MAX_OPERAND_LENGTH)));
  }
  return integerOperators.get(position);
}
