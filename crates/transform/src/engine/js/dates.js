// Reads a date as V8 does in UTC. The standard leaves all but ISO 8601 to the engine, and QuickJS differs.
// V8's rules are in https://github.com/v8/v8/blob/main/src/date/dateparser-inl.h

const { UTC } = Date;
const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const ZONES = new Map(
  Object.entries({ z: 0, ut: 0, utc: 0, gmt: 0, edt: 4, est: 5, cdt: 5, cst: 6, mdt: 6, mst: 7, pdt: 7, pst: 8 }),
);
const ISO_DAY = /^(\d{4}|[+-]\d{6})(?!\d)(?:-(?:(0[1-9]|1[0-2])(?!\d)(?:-(?:(0[1-9]|[12]\d|3[01])(?!\d))?)?)?)?/;
const ISO_TIME = /^t(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:z|([+-])([01]\d|2[0-3]):?([0-5]\d))?$/;

/** @type {(token?: string) => boolean} */
const isNumber = (token = '') => /^\d/.test(token);
/** @type {(token?: string) => boolean} */
const isWord = (token = '') => /^[^\0-@\s]/.test(token);
/** Only nine digits count. @param {string} digits */
const numberOf = digits => Number(digits.replace(/^0+/, '').slice(0, 9));
/** @param {string} digits */
const millisecondsOf = digits => Math.floor((numberOf(digits) * 1000) / 10 ** Math.min(digits.length, 9));

/**
 * Numbers, words and single signs, last first. A comment in parentheses becomes `(`.
 * @param {string} text
 */
function tokensOf(text) {
  let depth = 0;
  const outside = (text.match(/\d+|[^\0-@\s]+|./gs) ?? []).filter(token => {
    const isOutside = depth === 0;
    depth = Math.max(0, depth + Number(token === '(') - Number(token === ')'));
    return isOutside;
  });
  return outside.reverse();
}

class Reading {
  /** Hour, minute, second and millisecond, as far as they are known. @type {number[]} */
  time = [];
  /** @type {{ sign?: number, hour?: number, minute?: number }} */
  zone = {};
  /** From 1, if the text names it. */
  month = 0;
  /** `am` or `pm`. */
  half = '';

  /**
   * @param {number[]} day The numbers of the day that are read already.
   * @param {string} rest
   */
  constructor(day, rest) {
    this.day = day;
    this.hasNumber = day.length > 0;
    this.tokens = tokensOf(rest);
  }

  get next() {
    return this.tokens.at(-1) ?? '';
  }

  take() {
    return this.tokens.pop() ?? '';
  }

  /** @param {string} sign */
  skips(sign) {
    return this.next === sign && Boolean(this.take());
  }

  /** Reads one token and what belongs to it. False if the text is no date. */
  step() {
    const token = this.take();
    if (isNumber(token)) return this.number(numberOf(token));
    if (isWord(token)) return this.word(token);
    const isUtc = this.zone.hour === 0 && this.zone.minute === 0;
    if ('+-'.includes(token) && (isUtc || this.time.length > 0)) return this.offset(token);
    return !('+-)'.includes(token) && this.hasNumber);
  }

  /** @param {number} value */
  number(value) {
    const { time, zone } = this;
    const continuesTime = value < [0, 60, 60, 1000, 0][time.length];
    this.hasNumber = true;
    if (this.skips(':')) {
      if (this.skips(':')) return time.push(value, 0) === 2;
      this.skips('.');
      return time.push(value) <= 4;
    }
    if (this.skips('.') && continuesTime) {
      if (!isNumber(this.next)) return false;
      this.time = [...time, value, millisecondsOf(this.take()), 0].slice(0, 4);
    } else if (zone.hour !== undefined && zone.minute === undefined && value < 60) {
      zone.minute = value;
    } else if (continuesTime) {
      this.time = [...time, value, 0, 0].slice(0, 4);
      return /^[\sz+-]?$/.test(this.next);
    } else {
      this.skips('-');
      return this.day.push(value) <= 3;
    }
    return true;
  }

  /** @param {string} word */
  word(word) {
    if ((word === 'am' || word === 'pm') && this.time.length > 0) {
      this.half = word;
    } else if (MONTHS.includes(word.slice(0, 3))) {
      this.month = MONTHS.indexOf(word.slice(0, 3)) + 1;
      this.skips('-');
    } else if (ZONES.has(word) && this.hasNumber) {
      this.zone = { sign: -1, hour: ZONES.get(word), minute: 0 };
    } else {
      return !this.hasNumber && !isNumber(this.next);
    }
    return true;
  }

  /** @param {string} symbol */
  offset(symbol) {
    const digits = isNumber(this.next) ? this.take() : '';
    const [sign, value] = [symbol === '-' ? -1 : 1, numberOf(digits)];
    this.hasNumber = true;
    if (this.next === ':') this.zone = { sign, hour: value };
    else if (digits.length === 0 || digits.length > 4) return false;
    else if (digits.length <= 2) this.zone = { sign, hour: value, minute: 0 };
    else this.zone = { sign, hour: Math.floor(value / 100), minute: value % 100 };
    return true;
  }

  result() {
    if (this.day.length === 0) return NaN;
    const [first, second = 1, third = 1] = this.day;
    const beginsWithYear = first < 1 || first > 31;
    const named = beginsWithYear ? [first, this.month, second] : [second, this.month, first];
    const day = this.month ? named : beginsWithYear ? [first, second, third] : [third, first, second];
    if (day[0] >= 0 && day[0] < 100) day[0] += day[0] < 50 ? 2000 : 1900;
    if (this.half && this.time[0] > 12) return NaN;
    if (this.half) this.time[0] = (this.time[0] % 12) + (this.half === 'pm' ? 12 : 0);
    const { sign = 1, hour = 0, minute = 0 } = this.zone;
    const minutes = hour * 60 + minute;
    return minutes * 60 < 2 ** 31 ? instant(day, this.time, sign * minutes) : NaN;
  }
}

/** @type {(day: number[], time: number[], minutesAhead: number) => number} */
function instant([year, month = 1, day = 1], [hour = 0, minute = 0, second = 0, millisecond = 0], minutesAhead) {
  const isTime = hour === 24 ? minute + second + millisecond === 0 : hour < 24 && minute < 60 && second < 60;
  if (!isTime || millisecond > 999 || month < 1 || month > 12 || day < 1 || day > 31) return NaN;
  // `UTC` would add 1900 to a small year.
  return UTC(2000, (year - 2000) * 12 + month - 1, day, hour, minute - minutesAhead, second, millisecond);
}

/** @param {string} given */
export function parse(given) {
  const text = given.split('\0')[0].toLowerCase();
  const [start = '', ...numbers] = ISO_DAY.exec(text) ?? [];
  const day = start.startsWith('-000000') ? [] : numbers.filter(Boolean).map(Number);
  const rest = text.slice(day.length > 0 ? start.length : Math.min(start.length, 7));
  if (day.length > 0 && !start.endsWith('-')) {
    if (rest === '') return instant(day, [], 0);
    const [time, hour, minute, second = 0, fraction = '0', sign, hours = 0, minutes = 0] = ISO_TIME.exec(rest) ?? [];
    const ahead = (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes));
    if (hour === '24' && Number(fraction) > 0) return NaN;
    if (time) return instant(day, [hour, minute, second, millisecondsOf(fraction)].map(Number), ahead);
  }
  const reading = new Reading(day, rest);
  while (reading.next) if (!reading.step()) return NaN;
  return reading.result();
}
