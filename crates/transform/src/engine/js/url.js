// `URL` and `URLSearchParams`: https://url.spec.whatwg.org/#api

import { refuseInJson } from './result.js';
import { host } from './runtime.js';

const SETTABLE = ['href', 'protocol', 'username', 'password', 'host', 'hostname', 'port', 'pathname', 'search', 'hash'];

/** @param {unknown} value */
const text = value => `${value}`.toWellFormed();
/** @param {unknown} query */
const pairsOf = query => host.parseQuery(text(query).replace(/^\?/, ''));

/**
 * Ties parameters to the query of a URL.
 * @type {(params: URLSearchParams, query: string, tell: (query: string) => void) => void}
 */
let tie;

export class URLSearchParams {
  /** @type {string[][]} */
  #pairs;
  /** @type {((query: string) => void) | undefined} */
  #tell;

  static {
    tie = (params, query, tell) => {
      params.#pairs = pairsOf(query);
      params.#tell = tell;
    };
  }

  /** @param {any} given */
  constructor(given = '') {
    if (typeof given !== 'object' || given === null) this.#pairs = pairsOf(given ?? '');
    else this.#pairs = (given[Symbol.iterator] ? [...given] : Object.entries(given)).map(pair => [...pair].map(text));
    if (this.#pairs.some(pair => pair.length !== 2)) throw new TypeError('Each query pair must be [name, value]');
  }

  #changed() {
    this.#tell?.(this.toString());
  }

  /** @type {(name: unknown, value?: unknown) => (pair: string[]) => boolean} */
  #matching(name, value) {
    return pair => pair[0] === text(name) && (value === undefined || pair[1] === text(value));
  }

  get size() {
    return this.#pairs.length;
  }

  /** @type {(name: unknown, value: unknown) => void} */
  append(name, value) {
    this.#pairs.push([text(name), text(value)]);
    this.#changed();
  }

  /** @type {(name: unknown, value?: unknown) => void} */
  delete(name, value) {
    const matches = this.#matching(name, value);
    this.#pairs = this.#pairs.filter(pair => !matches(pair));
    this.#changed();
  }

  /** @param {unknown} name */
  get(name) {
    return this.#pairs.find(this.#matching(name))?.[1] ?? null;
  }

  /** @param {unknown} name */
  getAll(name) {
    return this.#pairs.filter(this.#matching(name)).map(pair => pair[1]);
  }

  /** @type {(name: unknown, value?: unknown) => boolean} */
  has(name, value) {
    return this.#pairs.some(this.#matching(name, value));
  }

  /** @type {(name: unknown, value: unknown) => void} */
  set(name, value) {
    const first = this.#pairs.findIndex(this.#matching(name));
    this.delete(name);
    this.#pairs.splice(first < 0 ? this.size : first, 0, [text(name), text(value)]);
    this.#changed();
  }

  sort() {
    this.#pairs.sort(([first], [second]) => Number(first > second) - Number(first < second));
    this.#changed();
  }

  /** @type {(visit: (value: string, name: string, all: URLSearchParams) => void, self?: unknown) => void} */
  forEach(visit, self) {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  *entries() {
    for (let at = 0; at < this.size; at++) yield [...this.#pairs[at]];
  }

  *keys() {
    for (const [name] of this) yield name;
  }

  *values() {
    for (const [, value] of this) yield value;
  }

  [Symbol.iterator]() {
    return this.entries();
  }

  toString() {
    return this.#pairs.map(([name, value]) => `${host.escapeQuery(name)}=${host.escapeQuery(value)}`).join('&');
  }
}

/** @type {(url: unknown, base?: unknown) => string | undefined} */
const parsed = (url, base) => host.parseUrl(text(url), base === undefined ? base : text(base));

/** @type {(json?: string) => Record<string, string>} */
function partsOf(json) {
  if (!json) throw new TypeError('Invalid URL');
  return JSON.parse(json);
}

export class URL {
  #parts;
  #params = new URLSearchParams();

  static {
    for (const name of SETTABLE) {
      /** @type {PropertyDescriptor & ThisType<URL>} */
      const property = {
        get() {
          return this.#parts[name];
        },
        set(value) {
          this.#change(name, text(value));
          this.#tie();
        },
        enumerable: true,
      };
      Object.defineProperty(this.prototype, name, property);
    }
  }

  /**
   * @param {unknown} url
   * @param {unknown} [base]
   */
  constructor(url, base) {
    this.#parts = partsOf(parsed(url, base));
    this.#tie();
  }

  /** @type {(url: unknown, base?: unknown) => boolean} */
  static canParse(url, base) {
    return parsed(url, base) !== undefined;
  }

  /** @type {(url: unknown, base?: unknown) => URL | null} */
  static parse(url, base) {
    return URL.canParse(url, base) ? new URL(url, base) : null;
  }

  /** @type {(name: string, value: string) => void} */
  #change(name, value) {
    this.#parts = partsOf(host.changeUrl(this.#parts.href, name, value));
  }

  #tie() {
    tie(this.#params, this.#parts.search, query => this.#change('search', query));
  }

  get origin() {
    return this.#parts.origin;
  }

  get searchParams() {
    return this.#params;
  }

  toString() {
    return this.#parts.href;
  }

  toJSON() {
    return this.#parts.href;
  }
}

for (const { prototype, name } of [URL, URLSearchParams]) {
  Object.defineProperty(prototype, Symbol.toStringTag, { value: name });
}
refuseInJson([URLSearchParams], 'write String(value) or Object.fromEntries(value)');
