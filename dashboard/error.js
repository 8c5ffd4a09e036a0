// Shortens the error of an attempt for headlines and lists. A delivery's table of attempts has the whole text.

const ANSWERED = 'the destination answered ';
/** A page of HTML in place of an answer. It ends where the gateway's own remark begins. */
const PAGE = /: \s*<(?:!doctype|!--|\?xml|html|head|body|meta|title|h1|div|p|center)\b.*?(?= \(not retried: |$)/is;
const LONGEST = 160;

/**
 * The error, with an HTML page reduced to its title.
 *
 * @param {string} error
 */
export function readable(error) {
  return error.replace(PAGE, (page) => {
    const title = /<title[^>]*>([^<]+)</i.exec(page)?.[1].trim();
    return title && !error.slice(0, error.indexOf(page)).includes(title) ? `, with the page “${title}”` : ', with an HTML page';
  });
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
