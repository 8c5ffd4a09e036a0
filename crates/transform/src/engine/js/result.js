// Checks what a script returned, and turns it into strings for ../output.rs.

import { RECEIVED } from './event.js';
import { define } from './globals.js';
import { respelled, write } from './numbers.js';

const { parse, stringify } = JSON;
const FIELDS = ['body', 'headers', 'method', 'path', 'query', 'key', 'subject', 'args'];
const FORM = 'application/x-www-form-urlencoded';

/** A result that can't be sent. Its message says what to write. */
export class Misfit extends Error {}

let isWriting = false;

/**
 * Makes a result fail that holds, however deep, an object whose content JSON would lose. `toJSON` finds those without a
 * walk through every result.
 */
export function refuseOpaqueObjects() {
  const { Iterator } = /** @type {any} */ (globalThis);
  /** @type {[{ prototype: object }[], string][]} */
  const kinds = [
    [[Set, Iterator], 'write [...value]'],
    [[Map], 'write Object.fromEntries(value)'],
    [[Promise], 'await it'],
    [[Error, RegExp], 'write String(value)'],
    [[ArrayBuffer, DataView, Object.getPrototypeOf(Uint8Array)], 'call toBase64() of a Uint8Array'],
    [[WeakMap, WeakSet], 'leave it out'],
  ];
  for (const [classes, advice] of kinds) {
    /** @type {(this: object, key: string) => object} */
    const toJSON = function (key) {
      if (!isWriting) return this;
      throw new Misfit(`the result has ${kind(this)}${key ? ` at \`${key}\`` : ''}, which JSON can't hold: ${advice}`);
    };
    for (const { prototype } of classes) define(prototype, { toJSON });
  }
}

/**
 * @typedef {object} Written
 * @property {string} [body]
 * @property {'json' | 'form' | 'text' | 'base64' | 'null'} [format]
 * @property {boolean} [isOwnJson] The body is the event's, and may be unchanged.
 * @property {[string, string | null][]} [headers]
 * @property {string} [method]
 * @property {string} [path]
 * @property {string} [query]
 * @property {string} [key]
 * @property {string} [subject]
 * @property {string[]} [args]
 */

/**
 * @param {any} result
 * @param {any} twin See numbers.js.
 * @param {import('./event.js').Received} received
 * @returns {Written}
 */
export function written(result, twin, received) {
  isWriting = true;
  try {
    return parts(result, twin, received);
  } finally {
    isWriting = false;
  }
}

/** @type {typeof written} */
function parts(result, twin, received) {
  if (result === undefined) {
    throw new Misfit(
      'the function returned nothing: return an object, or null to skip the event ' +
        '(an arrow function needs parentheses around it: event => ({ body: … }))',
    );
  }
  if (!isObject(result)) {
    throw new Misfit(`the function returned ${kind(result)}: return { body: … }, or null to skip the event`);
  }
  const isEvent = 'receivedAt' in result && result.deliveryId === received.facts.deliveryId;
  /** @type {Written & Record<string, any>} */
  const out = { __proto__: null };
  let hasBody = false;
  for (const name of Object.keys(result)) {
    if (isEvent && isUnchanged(result, name, received)) continue;
    if (!FIELDS.includes(name)) throw unknown(name, isEvent && (name === 'text' || name in received.facts));
    if (name === 'body') hasBody = true;
    else if (result[name] !== undefined) out[name] = field(name, result[name], twin?.[name], received);
  }
  // Last, because the headers can ask for a form.
  if (hasBody) Object.assign(out, body(result.body, twin?.body, received, isEvent, out.headers));
  return out;
}

/** @param {unknown} value */
function isObject(value) {
  return Object.prototype.toString.call(value) === '[object Object]';
}

/** @param {any} value */
function kind(value) {
  if (value === null || value === undefined) return String(value);
  const name = Object.prototype.toString.call(value).slice(8, -1).toLowerCase();
  return `${/^[aeio]/.test(name) ? 'an' : 'a'} ${name}`;
}

/**
 * Whether a field of the returned event is as it was received. For a JSON body, only ../output.rs can tell.
 * @param {any} event
 * @param {string} name
 * @param {import('./event.js').Received} received
 */
function isUnchanged(event, name, received) {
  if (name === 'metadata' && name in received.facts) return stringify(event[name]) === stringify(received.facts[name]);
  if (Object.hasOwn(received.facts, name)) return event[name] === received.facts[name];
  if (name === 'text' || name === 'query' || name === 'body') {
    if (!received.given.has(name)) return Object.getOwnPropertyDescriptor(event, name)?.get !== undefined;
    if (name === 'text') return event.text === received.given.get('text');
    if (name === 'query' || received.isForm) return stringify(event[name]) === stringify(received.read(name));
  }
  return false;
}

/**
 * @param {string} name
 * @param {boolean} isOfEvent
 */
function unknown(name, isOfEvent) {
  if (isOfEvent) {
    return new Misfit(`the function changed event.${name}, which can only be read: put what is sent into \`body\``);
  }
  if (['url', 'host', 'to'].includes(name)) {
    return new Misfit(
      `the result has \`${name}\`, but a script can't change the host: ` +
        `return \`path\` or \`query\`, or { body: { ${name}: … } }`,
    );
  }
  if (name === 'cancel' || name === 'skip') {
    return new Misfit(`the result has \`${name}\`: return null to skip the event`);
  }
  return new Misfit(
    `the result has the unknown field \`${name}\`: put what is sent into \`body\`, as in { body: { … } }; ` +
      `the other fields are ${FIELDS.slice(1).join(', ')}`,
  );
}

/**
 * Any field but the body. `undefined` leaves it as it was.
 * @param {string} name
 * @param {any} value
 * @param {unknown} twin
 * @param {import('./event.js').Received} received
 */
function field(name, value, twin, received) {
  if (value === null) return name === 'query' ? '' : undefined;
  const isTable = name === 'headers' || (name === 'query' && typeof value !== 'string');
  if (isTable && !isObject(value)) throw new Misfit(`\`${name}\` is ${kind(value)}: write { name: "value" }`);
  const plain = withTexts(value, twin);
  if (name === 'headers') return headers(plain, RECEIVED in value ? received.read('headers') : {});
  if (isTable) return form(plain, 'query');
  if (name !== 'args') return text(plain, name);
  if (!Array.isArray(plain)) throw new Misfit(`\`args\` is ${kind(value)}: write a list, such as ["--ref", ref]`);
  return plain.map((argument, index) => text(argument ?? value[index], `args[${index}]`));
}

/**
 * A copy in which numbers and dates are strings.
 * @param {unknown} value
 * @param {unknown} twin
 */
function withTexts(value, twin) {
  const json = write(value, twin, true);
  return json === undefined ? value : parse(json);
}

/**
 * @param {unknown} value
 * @param {string} name
 */
function text(value, name) {
  if (typeof value === 'string' || typeof value === 'boolean') return String(value).toWellFormed();
  throw new Misfit(`\`${name}\` is ${kind(value)}: give a string or a number`);
}

/**
 * @param {Record<string, unknown>} given
 * @param {Record<string, string>} original The event's headers, if `given` is made from them.
 */
function headers(given, original) {
  /** @type {Map<string, [string, string | null]>} */
  const all = new Map(Object.keys(original).map(name => [name, [name, null]]));
  for (const [name, value] of Object.entries(given)) {
    const line = value === null ? null : [value].flat().map(it => text(it, `headers.${name}`)).join(', ');
    all.set(name.toLowerCase(), [name.toWellFormed(), line]);
  }
  // It describes the old body.
  if (all.get('content-type')?.[1] === original['content-type']) all.delete('content-type');
  return [...all.values()];
}

/**
 * @param {Record<string, unknown>} fields
 * @param {string} where
 */
function form(fields, where) {
  const pairs = Object.entries(fields).flatMap(([name, values]) =>
    [values ?? []].flat().map(value => [name.toWellFormed(), text(value, `${where}.${name}`)]),
  );
  return pairs.map(pair => pair.map(encodeURIComponent).join('=')).join('&');
}

/**
 * @param {any} value
 * @param {unknown} twin
 * @param {import('./event.js').Received} received
 * @param {boolean} isEvent
 * @param {Written['headers']} headers
 * @returns {Written}
 */
function body(value, twin, received, isEvent, headers) {
  const isOwn = received.given.has('body') && value === received.given.get('body');
  if (value === undefined) {
    // Usually a misspelled field. Sending the whole event in its place could disclose what the script is to remove.
    if (!isOwn) {
      throw new Misfit('`body` is undefined: leave it out to send the received body, or give null to send none');
    }
    return {};
  }
  // An event whose JSON is `null` or a string stays that JSON.
  if (!isOwn && (value === null || typeof value === 'string')) {
    return { format: value === null ? 'null' : 'text', body: respelled(value ?? '', twin).toWellFormed() };
  }
  if (value instanceof ArrayBuffer) value = new Uint8Array(value);
  if (ArrayBuffer.isView(value)) {
    return { format: 'base64', body: new Uint8Array(value.buffer, value.byteOffset, value.byteLength).toBase64() };
  }
  const type = headers?.find(([name]) => name.toLowerCase() === 'content-type')?.[1];
  if (isObject(value) && (type ? type.toLowerCase().startsWith(FORM) : isEvent && isOwn && received.isForm)) {
    return { format: 'form', body: form(withTexts(value, twin), 'body') };
  }
  const json = write(value, twin);
  if (json === undefined) {
    throw new Misfit(`\`body\` is ${kind(value)}: give an object, a list, a string or a Uint8Array`);
  }
  return { format: 'json', body: json, isOwnJson: isEvent && !received.isForm };
}
