// Checks what a script returned, and turns it into strings for ../output.rs.

import { RECEIVED } from './event.js';
import { define } from './globals.js';
import { respelled, write } from './numbers.js';
import { host } from './runtime.js';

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
  for (const [classes, advice] of kinds) refuseInJson(classes, advice);
}

/** @type {(classes: { prototype: object }[], advice: string) => void} */
export function refuseInJson(classes, advice) {
  /** @type {(this: object, key: string) => object} */
  const toJSON = function (key) {
    if (!isWriting) return this;
    throw new Misfit(`the result has ${kind(this)}${key ? ` at \`${key}\`` : ''}, which JSON can't hold: ${advice}`);
  };
  for (const { prototype } of classes) define(prototype, { toJSON });
}

/** @typedef {{ name: string, text?: string, base64?: string, filename?: string, type?: string }} Field */

/**
 * @typedef {object} Written
 * @property {string | Field[]} [body]
 * @property {'json' | 'form' | 'text' | 'base64' | 'null'} [format]
 * @property {boolean} [isDerived] See ../../body/write.rs.
 * @property {boolean} [isEdit]
 * @property {[string, string | null][]} [headers]
 * @property {string} [method]
 * @property {string} [path]
 * @property {string | { fields: Field[], isEdit: boolean }} [query]
 * @property {string} [key]
 * @property {string} [subject]
 * @property {string[]} [args]
 */

/**
 * @param {any} result
 * @param {any} twin See numbers.js.
 * @param {import('./event.js').Received} received
 * @returns {Written | null}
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
  // As at Svix.
  if (isEvent && result.cancel === true) return null;
  /** @type {Written & Record<string, any>} */
  const out = { __proto__: null };
  let hasBody = false;
  for (const name of Object.keys(result)) {
    if (isEvent && isUnchanged(result, name, received)) continue;
    if (!FIELDS.includes(name)) throw unknown(name, isEvent && (name === 'text' || name in received.facts));
    if (name === 'body') hasBody = true;
    else if (result[name] !== undefined) out[name] = field(name, result[name], twin?.[name], received);
  }
  const bytes = received.given.get('bytes');
  if (isEvent && bytes && !hasBody && bytes.toBase64() !== received.read('bytes').toBase64()) throw unknown('bytes', true);
  // Last, because the headers can ask for a form.
  const type = out.headers?.find(([name]) => name.toLowerCase() === 'content-type')?.[1] ?? undefined;
  if (hasBody || (type && isEvent && 'body' in result && /json|urlencoded/i.test(type))) {
    Object.assign(out, body(result.body, twin?.body, received, isEvent, type));
  }
  return out;
}

/** @param {unknown} value */
function isObject(value) {
  return Object.prototype.toString.call(value) === '[object Object]';
}

/** @type {(value: any) => value is URLSearchParams} */
function isParameters(value) {
  return value?.[Symbol.toStringTag] === 'URLSearchParams';
}

/** @param {unknown} value */
export function bytesOf(value) {
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  return ArrayBuffer.isView(value) ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : undefined;
}

/** @param {any} value */
function kind(value) {
  if (value === null || value === undefined) return String(value);
  const name = Object.prototype.toString.call(value).slice(8, -1).toLowerCase();
  return `${/^[aeio]/.test(name) ? 'an' : 'a'} ${name}`;
}

/**
 * Whether a field of the returned event is as it was received. For a body that was read, only ../output.rs can tell.
 * @param {any} event
 * @param {string} name
 * @param {import('./event.js').Received} received
 */
function isUnchanged(event, name, received) {
  if (name === 'cancel') return !event.cancel;
  if ((name === 'metadata' || name === 'object') && name in received.facts) {
    return stringify(event[name]) === stringify(received.facts[name]);
  }
  if (Object.hasOwn(received.facts, name)) return event[name] === received.facts[name];
  if (name === 'text' || name === 'query' || name === 'body') {
    if (!received.given.has(name)) return Object.getOwnPropertyDescriptor(event, name)?.get !== undefined;
    if (name === 'text') return event.text === received.given.get('text');
    if (name === 'query' && isObject(event.query)) return stringify(event[name]) === stringify(received.read(name));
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
  if (name === 'payload') return new Misfit("the result has Svix's `payload`: put what is sent into `body`");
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
  if (name === 'query' && isParameters(value)) return respelled(String(value), isParameters(twin) && String(twin));
  const isTable = name === 'headers' || (name === 'query' && typeof value !== 'string');
  if (isTable && !isObject(value)) throw new Misfit(`\`${name}\` is ${kind(value)}: write { name: "value" }`);
  if (isTable && name === 'query') return { fields: fields(value, twin, name), isEdit: value[RECEIVED] === name };
  const plain = withTexts(value, twin);
  if (name === 'headers') return headers(plain, received.read('headers'), value[RECEIVED] === name);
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
 * @param {Record<string, string>} received
 * @param {boolean} isEdit Whether `given` is made from the received headers.
 */
function headers(given, received, isEdit) {
  const original = isEdit ? received : {};
  /** @type {Map<string, [string, string | null]>} */
  const all = new Map(Object.keys(original).map(name => [name, [name, null]]));
  const written = new Set();
  for (const [name, value] of Object.entries(given)) {
    const line = value === null ? null : [value].flat().map(it => text(it, `headers.${name}`)).join(', ');
    // A header that the script sets replaces the received one, however it is spelled.
    const isReceived = line === received[name];
    const [rival, other] = (written.has(name.toLowerCase()) && all.get(name.toLowerCase())) || [];
    if (rival && line === null) continue;
    if (rival && !isReceived && other !== null && other !== line) {
      throw new Misfit(`the headers \`${rival}\` and \`${name}\` are one header: give it once, with a list for several values`);
    }
    if (!isReceived) written.add(name.toLowerCase());
    all.set(name.toLowerCase(), [name.toWellFormed(), line]);
  }
  // It describes the old body.
  if (all.get('content-type')?.[1] === original['content-type']) all.delete('content-type');
  return [...all.values()];
}

/** @param {any} value */
function isFile(value) {
  return isObject(value) && value.bytes instanceof Uint8Array;
}

/** @param {any} value */
function isBrokenFile(value) {
  return isObject(value) && 'filename' in value && 'bytes' in value && !isFile(value);
}

/**
 * @param {Record<string, any>} form
 * @param {any} twin
 * @param {string} where
 * @returns {Field[]}
 */
function fields(form, twin, where) {
  /** @param {unknown} values */
  const listed = values => /** @type {any[]} */ ([values ?? []].flat());
  const hasFiles = Object.values(form).flat().some(isFile);
  return Object.entries(hasFiles ? form : withTexts(form, twin)).flatMap(([key, values]) =>
    listed(values).map((value, index) => {
      const [name, place] = [key.toWellFormed(), `${where}.${key}`];
      if (!hasFiles) return { name, text: text(value, place) };
      if (!isFile(value)) return { name, text: text(withTexts(value, listed(twin?.[key])[index]), place) };
      const [filename, type] = [value.filename, value.type].map(it => (it === undefined ? it : text(it, place)));
      return { name, filename, type, base64: value.bytes.toBase64() };
    }),
  );
}

/**
 * Whether an object is a copy of the received body: it was spread from that, or has at least half of its fields.
 * @param {any} value
 * @param {import('./event.js').Received} received
 */
function isCopy(value, received) {
  const original = received.given.get('body');
  if (Object(value) !== value || Object(original) !== original) return false;
  if (received.isForm && Object.values(value).flat().some(it => isObject(it) && !isFile(it))) return false;
  if (value[RECEIVED] === 'body') return true;
  const all = Object.entries(original);
  const kept = all.filter(([name, it]) => value[name] === it || (it instanceof Object && name in value));
  return kept.length > 0 && kept.length * 2 >= all.length;
}

/**
 * @param {any} value
 * @param {unknown} twin
 * @param {import('./event.js').Received} received
 * @param {boolean} isEvent
 * @param {string | undefined} type The `content-type` that the script has chosen.
 * @returns {Written}
 */
function body(value, twin, received, isEvent, type) {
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
  const bytes = bytesOf(value);
  if (bytes) return { format: 'base64', body: bytes.toBase64() };
  if (isParameters(value)) {
    const lost = host.isMultipart() && [...value].find(([name, it]) => it === String({}) && isFile(Object(received.given.get('body'))[name]));
    if (lost) throw new Misfit(`URLSearchParams can't hold the file \`${lost[0]}\`: leave it out, or return the form as an object`);
    const twins = isParameters(twin) ? [...twin.values()] : [];
    return { format: 'form', body: [...value].map(([name, it], at) => ({ name, text: respelled(it, twins[at]) })) };
  }
  const files = received.isForm && isObject(value) && host.isMultipart() ? Object.values(value).flat().filter(isBrokenFile) : [];
  if (files.some(file => isObject(file.bytes) || (isEvent && !type))) {
    throw new Misfit(
      "a file's `bytes` must stay a Uint8Array: copy the form with structuredClone, and encode a text with TextEncoder; " +
        'to send JSON instead, set the header content-type',
    );
  }
  const isDerived = isOwn || (host.isDeclaredJson() ? isEvent : isCopy(value, received));
  const hasItsType = type !== undefined && type === host.contentType() && !host.isDeclaredJson();
  // `{ body: event.body }` makes JSON of a form. But JSON has no place for files.
  const isEdit = isDerived && (isEvent || hasItsType || (received.isForm && isOwn && host.isMultipart()));
  const keepsShape = isEdit && (!type || hasItsType || (received.isForm && !/json|urlencoded|multipart/i.test(type)));
  const isWrapped = isEdit && !received.isForm && host.contentType()?.toLowerCase().startsWith(FORM) && !/^\s*[[{]/.test(host.text());
  if (isObject(value) && !isWrapped && (keepsShape ? received.isForm : type?.toLowerCase().startsWith(FORM))) {
    return { format: 'form', body: fields(value, twin, 'body'), isEdit: isEdit && received.isForm };
  }
  const json = write(value, twin);
  if (json === undefined) {
    throw new Misfit(`\`body\` is ${kind(value)}: give an object, a list, a string or a Uint8Array`);
  }
  return { format: 'json', body: json, isDerived, isEdit };
}
