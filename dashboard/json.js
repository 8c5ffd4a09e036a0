// Pretty-prints JSON. Numbers and strings keep their original text, because parsing and printing them would change
// values such as 1.10 and long numeric ids.
import { h } from './dom.js';

const TOKEN = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/g;

/** Reads JSON that a person typed. Numbers keep all their digits in browsers that have `JSON.rawJSON`. */
export function parse(text) {
  return JSON.parse(text, (_, value, written) => (typeof value === 'number' && written ? JSON.rawJSON(written.source) : value));
}

/** Splits JSON text into lines, as `{ depth, parts: { kind, text }[] }`. Returns nothing for invalid JSON. */
export function lines(text) {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  const tokens = text.match(TOKEN) ?? [];
  const found = [{ depth: 0, parts: [] }];
  const say = (kind, text) => found.at(-1).parts.push({ kind, text });
  let depth = 0;
  tokens.forEach((token, n) => {
    const after = tokens[n + 1];
    if (token === '{' || token === '[') {
      say('', token);
      if (after === '}' || after === ']') return;
      depth += 1;
      found.push({ depth, parts: [] });
    } else if (token === '}' || token === ']') {
      const isEmpty = tokens[n - 1] === '{' || tokens[n - 1] === '[';
      if (!isEmpty) {
        depth -= 1;
        found.push({ depth, parts: [] });
      }
      say('', token);
    } else if (token === ',') {
      say('', token);
      found.push({ depth, parts: [] });
    } else if (token === ':') {
      say('', ': ');
    } else {
      say(token[0] !== '"' ? 'literal' : after === ':' ? 'key' : 'string', token);
    }
  });
  return found;
}

/** Joins the result of `lines` into indented text. */
export function text(found) {
  return found.map(({ depth, parts }) => '  '.repeat(depth) + parts.map((part) => part.text).join('')).join('\n');
}

/** Renders the result of `lines` with syntax highlighting. */
export function coloured(found) {
  return found.map(({ depth, parts }) => [
    '  '.repeat(depth),
    parts.map(({ kind, text }) => (kind ? h('span', { class: kind }, text) : text)),
    '\n',
  ]);
}
