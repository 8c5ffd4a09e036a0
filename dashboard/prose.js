// Shows the gateway's own sentences, which are written for a terminal. Never pass a payload or a handler's error.
import { h } from './dom.js';
import { to } from './route.js';

/**
 * The commands that only show something, each with the words and the address of the page that shows the same.
 *
 * @type {[RegExp, (id: string, flags: Record<string, string>) => [string, string]][]}
 */
const PAGES = [
  [/^deliveries show ([\da-f-]{36})$/, (id) => ['the delivery’s page', to('deliveries', id)]],
  [/^deliveries (?:list|show)$/, (_, flags) => ['the list of deliveries', to('deliveries', '', flags)]],
  [/^jobs list$/, (_, flags) => ['the pending deliveries', to('deliveries', '', { ...flags, state: 'pending' })]],
  [/^lanes list$/, (_, flags) => ['the page Lanes', to('lanes', '', { state: 'all', ...flags })]],
  [/^held list$/, (_, flags) => ['the page Held', to('held', '', flags)]],
  [/^refusals(?: list)?$/, (_, flags) => ['the page Refusals', to('refused', '', flags)]],
  [/^handlers list$/, () => ['the page Handlers', to('handlers')]],
  [/^breakers list$/, () => ['the page Breakers', to('breakers')]],
  [/^intake$/, () => ['the page Intake log', to('intake')]],
  [
    /^(?:sources show|endpoints show|repairs? missing) (\S+)$/,
    (name) => [`the page of ${name}`, to(name.includes('.') ? 'endpoints' : 'sources', name)],
  ],
];
const FLAG = / --(source|handler|tenant|state) (\S+)/g;

/**
 * Renders what stands in backticks as code, or as a link if it is a command for which there is a page.
 *
 * @param {string} text
 * @returns {unknown[]}
 */
export function prose(text) {
  const parts = text.split(/`([^`]+)`/);
  return parts.map((part, n) => (n % 2 ? (pageLink(part, /^$|\. $/.test(parts[n - 1])) ?? h('code', null, part)) : part));
}

/** @type {(code: string, beginsSentence: boolean) => Element | undefined} */
function pageLink(code, beginsSentence) {
  const command = /^hookgate (.*)/.exec(code.replace(FLAG, ''))?.[1] ?? '';
  const flags = Object.fromEntries([...code.matchAll(FLAG)].map(([, name, value]) => [name, value]));
  for (const [pattern, page] of PAGES) {
    const found = pattern.exec(command);
    if (!found) continue;
    const [words, href] = page(found[1], flags);
    return h('a', { href }, beginsSentence ? sentence(words) : words);
  }
  return undefined;
}

/** @type {(phrase: string) => string} */
export function sentence(phrase) {
  return phrase.charAt(0).toUpperCase() + phrase.slice(1);
}
