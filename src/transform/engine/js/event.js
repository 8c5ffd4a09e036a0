// The event that a script gets. Its larger parts are read when the script asks for them.

const { parse } = JSON;

/** Marks the event's headers. Spreading copies it, so it tells a changed copy of them from a list of changes. */
export const RECEIVED = Symbol('received');

/** @typedef {'body' | 'text' | 'bytes' | 'headers' | 'query'} Part */

/** One event, as it was received. */
export class Received {
  /** The parts that the script has asked for, and may have changed since. @type {Map<string, any>} */
  given = new Map();
  isForm = false;

  /**
   * @param {import('./host').Host} host
   * @param {(json: string) => unknown} readJson
   * @param {Record<string, string | null>} facts
   */
  constructor(host, readJson, facts) {
    this.host = host;
    this.readJson = readJson;
    this.facts = facts;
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
      return this.readJson(this.host.document());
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

  /** @param {Part} part */
  #give(part) {
    if (!this.given.has(part)) this.given.set(part, this.read(part));
    return this.given.get(part);
  }

  /** The script's first argument. */
  event() {
    const give = this.#give.bind(this);
    const event = {
      get body() { return give('body'); },
      set body(value) { replace(this, 'body', value); },
      get text() { return give('text'); },
      set text(value) { replace(this, 'text', value); },
      get headers() { return give('headers'); },
      set headers(value) { replace(this, 'headers', value); },
      get query() { return give('query'); },
      set query(value) { replace(this, 'query', value); },
      ...this.facts,
    };
    // Not enumerable, so that `{ ...event }` does not copy the body once more.
    return Object.defineProperty(event, 'bytes', { get: () => give('bytes') });
  }
}

/**
 * @param {object} event
 * @param {Part} part
 * @param {unknown} value
 */
function replace(event, part, value) {
  Object.defineProperty(event, part, { value, writable: true });
}
