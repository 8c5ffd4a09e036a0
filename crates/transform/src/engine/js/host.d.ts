/** The modules that ../modules.rs loads on demand. */
export interface Modules {
  clone: typeof import('./clone.js');
  collation: typeof import('./collation.js');
  dates: typeof import('./dates.js');
  encoding: typeof import('./encoding.js');
  locale: typeof import('./locale.js');
  url: typeof import('./url.js');
}

type FormFile = { filename?: string; type?: string; bytes: Uint8Array };

/** What ../host.rs offers about the event that is being transformed, and then what ../web.rs offers. */
export interface Host {
  /** The body, with U+FFFD for whatever is no text in its character set. */
  text(): string;
  bytes(): Uint8Array;
  /** The text that may be the event's JSON. */
  document(): string;
  /** Parses that text without making a string of it. `undefined` if its numbers need care. */
  parsePlain(): unknown;
  /** The names and values, as JSON. */
  headers(): string;
  /** `undefined` for the form of a body that is none. */
  fields(part: 'form' | 'query'): [string, string | FormFile][] | undefined;
  contentType(): string | undefined;
  isDeclaredJson(): boolean;
  isMultipart(): boolean;
  /** False if JavaScript surely writes each number of this JSON as it stands there. */
  hasOddNumber(json: string): boolean;
  now(): number;
  random(): number;
  isLogging(): boolean;
  log(line: string): void;
  load(name: keyof Modules): object;

  encode(text: string): Uint8Array;
  /** `undefined` for a fatal error. */
  decode(base64: string, label: string, isFatal: boolean, keepsMark: boolean, isLast: boolean): string | undefined;
  encodingName(label: string): string | undefined;
  parseQuery(query: string): string[][];
  escapeQuery(text: string): string;
  /** These return the parts of the URL as JSON, if it is valid. */
  parseUrl(url: string, base: string | undefined): string | undefined;
  changeUrl(href: string, part: string, value: string): string | undefined;
}

// The engine has these, and TypeScript's library for ES2023 does not.
declare global {
  interface JSON {
    rawJSON(text: string): { rawJSON: string };
    isRawJSON(value: unknown): value is { rawJSON: string };
  }
  interface String {
    toWellFormed(): string;
  }
  interface Uint8Array {
    toBase64(): string;
  }
}
