// Shortens the error of an attempt for headlines and lists. A delivery's table of attempts has the whole text.

const ANSWERED = 'the destination answered ';
const LONGEST = 160;

/**
 * The whole error. The gateway has already reduced an HTML page to its text.
 *
 * @param {string} error
 */
export function readable(error) {
  return error.trim();
}

/**
 * The error for one line.
 *
 * @param {string} error
 */
export function brief(error) {
  const text = readable(error).replace(ANSWERED, '');
  return text.length > LONGEST ? `${text.slice(0, LONGEST)}…` : text;
}

/**
 * The HTTP status that the error names, such as `502`.
 *
 * @param {string} error
 */
export function statusOf(error) {
  return error.startsWith(ANSWERED) ? error.slice(ANSWERED.length, ANSWERED.length + 3) : undefined;
}
