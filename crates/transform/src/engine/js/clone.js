// `structuredClone`: https://html.spec.whatwg.org/multipage/structured-data.html#structuredserializeinternal

import { RECEIVED } from './event.js';
import { setOwn } from './freeze.js';
import { define } from './globals.js';
import { copySpellings, isMarker } from './numbers.js';
import { refuse } from './runtime.js';

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];

/**
 * @param {unknown} root
 * @param {{ transfer?: unknown[] }} [options]
 */
export function structuredClone(root, options) {
  if (options?.transfer?.length) refuse("structuredClone can't transfer in a script: leave `transfer` out");
  const copies = new Map();
  /** @type {(value: any) => any} */
  const clone = value => {
    if (typeof value === 'symbol') throw uncloneable('Symbol');
    if (Object(value) !== value || isMarker(value)) return value;
    if (copies.has(value)) return copies.get(value);
    const kind = Object.prototype.toString.call(value).slice(8, -1);
    const copy = shell(value, kind, clone);
    copies.set(value, copy);
    if (kind === 'Map') for (const [key, item] of value) copy.set(clone(key), clone(item));
    if (kind === 'Set') for (const item of value) copy.add(clone(item));
    if (kind === 'Error' && 'cause' in value) define(copy, { cause: clone(value.cause) });
    if (kind !== 'Object' && kind !== 'Array') return copy;
    for (const key of Object.keys(value)) setOwn(copy, key, clone(value[key]));
    if (RECEIVED in value) copy[RECEIVED] = value[RECEIVED];
    copySpellings(value, copy);
    return copy;
  };
  return clone(root);
}

/**
 * A copy without the members.
 * @type {(value: any, kind: string, clone: (value: any) => any) => any}
 */
function shell(value, kind, clone) {
  if (kind === 'Object') return {};
  if (kind === 'Array') return new Array(value.length);
  const Kind = Reflect.get(globalThis, kind);
  if (kind === 'Map' || kind === 'Set') return new Kind();
  if (kind === 'Date' || kind === 'RegExp') return new Kind(value);
  if (kind === 'ArrayBuffer') return value.slice(0);
  if (kind === 'Error') return new (ERRORS.find(({ name }) => name === value.name) ?? Error)(value.message);
  if (['Boolean', 'Number', 'String', 'BigInt'].includes(kind)) return Object(value.valueOf());
  if (!ArrayBuffer.isView(value)) throw uncloneable(kind);
  return new Kind(clone(value.buffer), value.byteOffset, value.byteLength / (Kind.BYTES_PER_ELEMENT ?? 1));
}

/** @param {string} kind */
function uncloneable(kind) {
  return Object.assign(new Error(`a ${kind} could not be cloned: leave it out`), { name: 'DataCloneError' });
}
