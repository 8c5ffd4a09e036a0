// Shortens the error of an attempt for headlines and lists. A delivery's table of attempts has the whole text.

const ANSWERED = 'the destination answered ';
/** What the gateway adds after the destination's answer. */
const REMARK = / \((?:not retried|no failure): .*|$/s;
const IN_A_CARD = 260;
const IN_A_LINE = 160;

/**
 * The error for a card. Only the destination's answer is cut, so that its stack trace does not push the payload out of sight.
 *
 * @param {string} error
 */
export function readable(error) {
  if (!error.startsWith(ANSWERED)) return error;
  const end = error.search(REMARK);
  return cut(error.slice(0, end), IN_A_CARD) + error.slice(end);
}

/**
 * The error for one line.
 *
 * @param {string} error
 */
export function brief(error) {
  return cut(error.replace(ANSWERED, ''), IN_A_LINE);
}

/** @type {(text: string, length: number) => string} */
function cut(text, length) {
  return text.length > length ? `${text.slice(0, length)}…` : text;
}

/**
 * The HTTP status that the error names, such as `502`.
 *
 * @param {string} error
 */
export function statusOf(error) {
  return error.startsWith(ANSWERED) ? error.slice(ANSWERED.length, ANSWERED.length + 3) : undefined;
}
