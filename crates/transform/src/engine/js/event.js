// The event that a script gets. Its larger parts are read when the script asks for them.

import { parseIntegers } from './numbers.js';
import { host } from './runtime.js';

const { parse } = JSON;
const { defineProperty, defineProperties } = Object;
const OWNER = Symbol('owner');

/** Names the part of the event that an object is. Spreading copies it, so it tells a changed copy from a new object. */
export const RECEIVED = Symbol('received');

/** @typedef {'body' | 'text' | 'bytes' | 'headers' | 'query'} Part */

/** @type {(value: any, part: Part) => any} */
function marked(value, part) {
  if (typeof value === 'object' && value !== null) value[RECEIVED] = part;
  return value;
}

/**
 * The fields of a form as an object, in which a repeated name has a list.
 * @param {[string, unknown][] | undefined} fields
 */
function grouped(fields) {
  if (!fields) return undefined;
  const all = new Map();
  for (const [name, value] of fields) {
    if (all.has(name)) all.get(name).push(value);
    else all.set(name, [value]);
  }
  return Object.fromEntries([...all].map(([name, values]) => [name, values.length === 1 ? values[0] : values]));
}

/** One event, as it was received. */
export class Received {
  /** The parts that the script has asked for, and may have changed since. @type {Map<string, any>} */
  given = new Map();
  isForm = false;
  /** @type {Record<string, string | null> | undefined} */
  #facts;

  /**
   * @param {(json: string) => unknown} readJson
   * @param {string} json The event's small fields, and `env`.
   */
  constructor(readJson, json) {
    this.readJson = readJson;
    this.json = json;
  }

  /**
   * Reads a part anew.
   * @param {Part} part
   * @returns {any}
   */
  read(part) {
    if (part === 'text' || part === 'bytes') return host[part]();
    if (part === 'query') return marked(grouped(host.fields('query')), part);
    if (part === 'headers') return marked(Object.fromEntries(parse(host.headers())), part);
    try {
      const json = host.parsePlain() ?? this.readJson(host.document());
      return host.isDeclaredJson() ? json : marked(json, part);
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
    }
    const form = grouped(host.fields('form'));
    this.isForm = form !== undefined;
    return marked(form, part);
  }

  #parsed() {
    const parsed = parse(this.json);
    return parsed[0].metadata ? parseIntegers(this.json) : parsed;
  }

  /**
   * The small fields, which a script can only read.
   * @returns {Record<string, any>}
   */
  get facts() {
    return (this.#facts ??= this.#parsed()[0]);
  }

  /** @param {Part} part */
  give(part) {
    if (!this.given.has(part)) this.given.set(part, this.read(part));
    return this.given.get(part);
  }

  /** The script's arguments: the event and `env`. */
  arguments() {
    const [event, env] = this.#parsed();
    defineProperty(event, OWNER, { value: this });
    return [defineProperties(event, PARTS), env];
  }
}

/**
 * @param {Part} part
 * @returns {PropertyDescriptor & ThisType<{ [OWNER]: Received }>}
 */
function lazy(part) {
  return {
    get() {
      return this[OWNER].give(part);
    },
    set(value) {
      defineProperty(this, part, { value, writable: true });
    },
    enumerable: true,
    configurable: true,
  };
}

// All events share these functions, because making them anew would take longer than a simple script does.
export const PARTS = {
  body: lazy('body'),
  text: lazy('text'),
  headers: lazy('headers'),
  query: lazy('query'),
  // Not enumerable, so that `{ ...event }` does not copy the body once more.
  bytes: { get: lazy('bytes').get },
};
