// The event that a script gets. Its larger parts are read when the script asks for them.

const { parse } = JSON;
const { defineProperty, defineProperties } = Object;
const OWNER = Symbol('owner');

/** Marks the event's headers. Spreading copies it, so it tells a changed copy of them from a list of changes. */
export const RECEIVED = Symbol('received');

/** @typedef {'body' | 'text' | 'bytes' | 'headers' | 'query'} Part */

/** One event, as it was received. */
export class Received {
  /** The parts that the script has asked for, and may have changed since. @type {Map<string, any>} */
  given = new Map();
  isForm = false;
  /** @type {Record<string, string | null> | undefined} */
  #facts;

  /**
   * @param {import('./host').Host} host
   * @param {(json: string) => unknown} readJson
   * @param {string} json The event's small fields, and `env`.
   */
  constructor(host, readJson, json) {
    this.host = host;
    this.readJson = readJson;
    this.json = json;
  }

  /**
   * Reads a part anew.
   * @param {Part} part
   * @returns {any}
   */
  read(part) {
    if (part === 'text' || part === 'bytes') return this.host[part]();
    if (part === 'query') return this.#fields('query');
    if (part === 'headers') return { ...this.#fields('headers'), [RECEIVED]: true };
    try {
      return this.host.parsePlain() ?? this.readJson(this.host.document());
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
    }
    const form = this.#fields('form');
    this.isForm = form !== undefined;
    return form;
  }

  /** @param {'form' | 'query' | 'headers'} part */
  #fields(part) {
    const pairs = parse(this.host.pairs(part));
    return pairs ? Object.fromEntries(pairs) : undefined;
  }

  /**
   * The small fields, which a script can only read.
   * @returns {Record<string, any>}
   */
  get facts() {
    return (this.#facts ??= parse(this.json)[0]);
  }

  /** @param {Part} part */
  give(part) {
    if (!this.given.has(part)) this.given.set(part, this.read(part));
    return this.given.get(part);
  }

  /** The script's arguments: the event and `env`. */
  arguments() {
    const [event, env] = parse(this.json);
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
