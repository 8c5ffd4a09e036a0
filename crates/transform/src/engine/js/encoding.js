// `TextEncoder` and `TextDecoder`: https://encoding.spec.whatwg.org/#api

import { bytesOf } from './result.js';
import { host } from './runtime.js';

export class TextEncoder {
  get encoding() {
    return 'utf-8';
  }

  encode(text = '') {
    return host.encode(`${text}`.toWellFormed());
  }

  /**
   * @param {string} text
   * @param {Uint8Array} target
   */
  encodeInto(text, target) {
    const bytes = this.encode(text);
    let written = Math.min(bytes.length, target.length);
    while (bytes[written] >> 6 === 2) written--;
    const fitting = bytes.subarray(0, written);
    target.set(fitting);
    return { read: new TextDecoder('utf-8', { ignoreBOM: true }).decode(fitting).length, written };
  }
}

export class TextDecoder {
  #encoding;
  #fatal;
  #ignoreBOM;
  /** The bytes of a stream so far, and how much of their text was returned. */
  #stream = { bytes: new Uint8Array(), returned: 0 };

  /** @param {{ fatal?: boolean, ignoreBOM?: boolean }} [options] */
  constructor(label = 'utf-8', options = undefined) {
    const name = host.encodingName(`${label}`.toWellFormed());
    if (!name) throw new RangeError(`The "${label}" encoding is not supported`);
    this.#encoding = name.toLowerCase();
    this.#fatal = Boolean(options?.fatal);
    this.#ignoreBOM = Boolean(options?.ignoreBOM);
  }

  get encoding() {
    return this.#encoding;
  }

  get fatal() {
    return this.#fatal;
  }

  get ignoreBOM() {
    return this.#ignoreBOM;
  }

  /**
   * @param {unknown} input
   * @param {{ stream?: boolean }} [options]
   */
  decode(input = new Uint8Array(), options = undefined) {
    const more = bytesOf(input);
    if (!more) throw new TypeError('decode takes a Uint8Array or an ArrayBuffer, such as event.bytes');
    const { bytes: earlier, returned } = this.#stream;
    const bytes = new Uint8Array(earlier.length + more.length);
    bytes.set(earlier);
    bytes.set(more, earlier.length);
    const text = host.decode(bytes.toBase64(), this.#encoding, this.#fatal, this.#ignoreBOM, !options?.stream);
    const goesOn = options?.stream && text !== undefined;
    this.#stream = goesOn ? { bytes, returned: text.length } : { bytes: new Uint8Array(), returned: 0 };
    if (text === undefined) throw new TypeError(`The encoded data was not valid for encoding ${this.#encoding}`);
    return text.slice(returned);
  }
}

for (const { prototype, name } of [TextEncoder, TextDecoder]) {
  Object.defineProperty(prototype, Symbol.toStringTag, { value: name });
}
